//! The containers of services on a real engine. The stand-in agent ends each run at once.

use std::net::Ipv4Addr;

use knot_engine::{Driver, Instance, Platform, Progress, ServiceSpec};

use crate::drivers::{
    faults::{assert_starts, on},
    fixture::{Fixture, GRACE, check},
};

on!(docker, Docker: a_service_keeps_its_container_until_its_settings_change);
on!(podman_service, Podman: a_service_keeps_its_container_until_its_settings_change);

/// Stops a service if it exists, starts it, and returns the id of its container.
async fn restart(driver: &dyn Driver, instance: &Instance, spec: &ServiceSpec) -> String {
    let (engine, progress) = (driver.services().unwrap(), Progress::ignored());
    engine.stop_named_services(instance, std::slice::from_ref(&spec.name), GRACE).await.unwrap();
    engine.start_service_apart(instance, spec, &progress).await.unwrap().0.id
}

async fn a_service_keeps_its_container_until_its_settings_change(fixture: &Fixture) {
    let (driver, instance) = (&*fixture.driver, assert_starts(fixture, &fixture.spec(1)).await);
    let mut spec =
        ServiceSpec { name: "db".to_owned(), container: fixture.spec(1), ..ServiceSpec::default() };
    let first = restart(driver, &instance, &spec).await;
    spec.container.hosts.insert("web".to_owned(), Ipv4Addr::BROADCAST.into());
    assert_eq!(restart(driver, &instance, &spec).await, first);

    // The server is killed after the stop.
    let engine = driver.services().unwrap();
    engine.stop_named_services(&instance, std::slice::from_ref(&spec.name), GRACE).await.unwrap();
    assert_eq!(restart(&*fixture.restarted(), &instance, &spec).await, first);

    spec.container.environment.insert("GREETING".to_owned(), "good night".to_owned());
    let second = restart(driver, &instance, &spec).await;
    assert_ne!(second, first);
    assert!(fixture.engine.as_ref().unwrap().inspect_container(&first, None).await.is_err());
    assert_eq!(restart(driver, &instance, &spec).await, second);
}
