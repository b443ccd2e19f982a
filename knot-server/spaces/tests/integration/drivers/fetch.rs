//! Image pulls from a registry, with Docker and Podman.

use std::{sync::Arc, time::Duration};

use bollard::{
    auth::DockerCredentials,
    query_parameters::{PushImageOptionsBuilder, RemoveImageOptions, TagImageOptionsBuilder},
};
use futures_util::StreamExt;
use knot_core::model::PullPolicy;
use knot_engine::{Instance, InstanceSpec, Platform, Progress, RegistryAuth, StartError};
use knot_test_support::registry::{ODD_USER, PASSWORD, USER, address, layer, start};
use parking_lot::Mutex;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
};

use crate::drivers::{
    GRACE,
    fixture::{Fixture, check, import},
};

/// Returns the name of the fixture's image in the registry.
fn image(fixture: &Fixture) -> String {
    format!("localhost:{}/{}/{}:1", address().port(), fixture.platform, fixture.owner.cluster)
}

/// Pushes the image to the registry, and removes it from the engine.
async fn publish(fixture: &Fixture) -> String {
    let (engine, image) = (fixture.engine.as_ref().unwrap(), image(fixture));
    let local = format!("knot-published-{}:1", fixture.owner.cluster);
    let local =
        if fixture.platform == Platform::Podman { format!("localhost/{local}") } else { local };
    import(engine, fixture.platform, &local, layer()).await;
    let (repo, tag) = image.rsplit_once(':').unwrap();
    let tagged = TagImageOptionsBuilder::new().repo(repo).tag(tag).build();
    engine.tag_image(&local, Some(tagged)).await.unwrap();
    let options = PushImageOptionsBuilder::new().tag(tag).build();
    let credentials = DockerCredentials {
        username: Some(USER.to_owned()),
        password: Some(PASSWORD.to_owned()),
        ..DockerCredentials::default()
    };
    let mut steps = Box::pin(engine.push_image(repo, Some(options), Some(credentials)));
    while let Some(step) = steps.next().await {
        step.unwrap();
    }
    remove(fixture, &image).await;
    remove(fixture, &local).await;
    assert!(
        engine
            .inspect_image(&image, None::<bollard::query_parameters::InspectImageOptions>)
            .await
            .is_err(),
        "the image is still on the engine"
    );
    image
}

async fn remove(fixture: &Fixture, image: &str) {
    let engine = fixture.engine.as_ref().unwrap();
    engine.remove_image(image, None::<RemoveImageOptions>, None).await.unwrap();
}

fn spec_of(fixture: &Fixture, n: u64, image: &str, password: &str) -> InstanceSpec {
    let (user, password) = (USER.to_owned(), password.to_owned());
    let registry = Some(RegistryAuth { user, password });
    InstanceSpec { image: image.to_owned(), registry, ..fixture.spec(n) }
}

/// Starts an instance, and returns the result and the progress lines.
async fn start_with_progress(
    fixture: &Fixture,
    spec: &InstanceSpec,
) -> (Result<Instance, StartError>, Vec<String>) {
    let lines = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&lines);
    let progress = Progress::new(move |line| log.lock().push(line.to_owned()));
    let started = fixture.driver.start(spec, &progress).await;
    let lines = lines.lock().clone();
    (started, lines)
}

/// Asserts that a start fails with the code `image` and a message that contains one of `expected`.
async fn assert_image_error(fixture: &Fixture, spec: &InstanceSpec, expected: &[&str]) {
    let (error, _) = start_with_progress(fixture, spec).await;
    let error = error.unwrap_err();
    assert_eq!(error.code(), "image", "{error}");
    let message = error.to_string().to_lowercase();
    assert!(message.contains(&spec.image.to_lowercase()), "{message}");
    assert!(expected.iter().any(|text| message.contains(text)), "{message}");
    assert_eq!(fixture.list().await, [], "an instance is left");
}

async fn an_image_is_fetched_from_a_registry(fixture: &Fixture) {
    let image = publish(fixture).await;
    let unauthorized = ["unauthorized", "authentication required", "no basic auth credentials"];
    assert_image_error(fixture, &spec_of(fixture, 1, &image, "close sesame"), &unauthorized).await;
    let without = InstanceSpec { registry: None, ..spec_of(fixture, 2, &image, "") };
    assert_image_error(fixture, &without, &["knot does not use `docker login`"]).await;
    let missing = format!("{}:2", image.rsplit_once(':').unwrap().0);
    let unknown = ["not found", "manifest unknown"];
    assert_image_error(fixture, &spec_of(fixture, 3, &missing, PASSWORD), &unknown).await;

    let [user, password] = ODD_USER.map(str::to_owned);
    let registry = Some(RegistryAuth { user, password });
    let odd = InstanceSpec { registry, ..spec_of(fixture, 4, &image, "") };
    let (started, lines) = start_with_progress(fixture, &odd).await;
    let started = started.unwrap();
    assert!(!fixture.driver.images().unwrap().is_preloaded(&image).await.unwrap());
    assert_eq!(lines[0], format!("fetching the image {image}"));
    let end = lines.iter().position(|line| *line == format!("fetched the image {image}"));
    let end = end.unwrap_or_else(|| panic!("{lines:?}"));
    assert!(lines[1..end].iter().any(|line| line.contains("0 of 1 layers")), "{lines:?}");
    let last = lines[..end].iter().rfind(|line| line.contains(" layers")).unwrap();
    match fixture.platform {
        // Podman also counts the image's configuration, and reports bytes only of slow downloads.
        Platform::Podman => assert!(last.starts_with("2 of 2 layers"), "{last}"),
        // The number of megabytes is not known: layers are fetched compressed.
        _ => assert!(last.starts_with("1 of 1 layers, ") && last.ends_with(" MB"), "{last}"),
    }
    fixture.driver.stop(&started, GRACE).await.unwrap();
    // The image is on the engine now, so a wrong password does no harm.
    let (started, lines) =
        start_with_progress(fixture, &spec_of(fixture, 5, &image, "close sesame")).await;
    fixture.driver.stop(&started.unwrap(), GRACE).await.unwrap();
    assert!(lines.iter().any(|line| line.starts_with("updating the image failed")), "{lines:?}");
    remove(fixture, &image).await;
}

/// Starts and stops an instance. Returns the id of its image, and the progress lines.
async fn run(fixture: &Fixture, spec: &InstanceSpec) -> (String, String) {
    let (started, lines) = start_with_progress(fixture, spec).await;
    let (started, engine) = (started.unwrap(), fixture.engine.as_ref().unwrap());
    let image = engine.inspect_container(&started.id.0, None).await.unwrap().image.unwrap();
    fixture.driver.stop(&started, Duration::ZERO).await.unwrap();
    (image, lines.join("\n"))
}

async fn a_moved_tag_is_fetched_by_policy(fixture: &Fixture) {
    let (engine, image) = (fixture.engine.as_ref().unwrap(), publish(fixture).await);
    let spec = |n, pull| InstanceSpec { pull, ..spec_of(fixture, n, &image, PASSWORD) };
    assert_image_error(fixture, &spec(1, Some(PullPolicy::Never)), &["pull: never"]).await;
    let (first, _) = run(fixture, &spec(2, None)).await;
    let pinned = engine
        .inspect_image(&image, None::<bollard::query_parameters::InspectImageOptions>)
        .await
        .unwrap()
        .repo_digests
        .unwrap()
        .remove(0);
    let (same, lines) = run(fixture, &spec(3, None)).await;
    assert!(same == first && lines.contains("the image is up to date"), "{lines}");

    // Publishing takes the name on the engine, and removing the name could remove the old image.
    let (repo, tag) = image.rsplit_once(':').unwrap();
    let name_first = async |tag| {
        let options = TagImageOptionsBuilder::new().repo(repo).tag(tag).build();
        engine.tag_image(&first, Some(options)).await.unwrap();
    };
    name_first("old").await;
    publish(fixture).await;
    name_first(tag).await;
    let by_digest = InstanceSpec { image: pinned, ..spec(5, None) };
    for spec in [spec(4, Some(PullPolicy::Missing)), by_digest] {
        let (same, lines) = run(fixture, &spec).await;
        assert!(same == first && !lines.contains("newer"), "{lines}");
    }
    let (second, lines) = run(fixture, &spec(6, None)).await;
    assert!(second != first && lines.contains("fetched a newer version"), "{lines}");
    remove(fixture, &image).await;
    remove(fixture, &format!("{repo}:old")).await;

    let (_, lines) = run(fixture, &fixture.spec(7)).await;
    assert!(!lines.contains("newer"), "an image of this machine is looked up: {lines}");
    // On Podman and with the containerd image store, this one has a digest in the registry's repository too.
    import(engine, fixture.platform, &image, layer()).await;
    let built = engine
        .inspect_image(&image, None::<bollard::query_parameters::InspectImageOptions>)
        .await
        .unwrap()
        .id
        .unwrap();
    let (used, lines) = run(fixture, &spec(8, None)).await;
    assert!(built.ends_with(&used), "the registry replaces an image of this machine: {lines}");
    remove(fixture, &image).await;
}

/// Reaches the registry through a port that then accepts connections and never answers. Podman uses
/// plain HTTP only for the registry's own port.
async fn a_registry_that_hangs_does_not_stop_a_start(fixture: &Fixture) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let [direct, proxy] =
        [address(), listener.local_addr().unwrap()].map(|address| format!(":{}/", address.port()));
    let image = publish(fixture).await.replace(&direct, &proxy);
    let forward = async {
        loop {
            let (mut client, _) = listener.accept().await.unwrap();
            let mut registry = TcpStream::connect(address()).await.unwrap();
            tokio::spawn(async move { copy_bidirectional(&mut client, &mut registry).await });
        }
    };
    let spec = |n| spec_of(fixture, n, &image, PASSWORD);
    let first = spec(1);
    let (first, _) = tokio::select! { ran = run(fixture, &first) => ran, () = forward => panic!() };
    let (same, lines) = run(fixture, &spec(2)).await;
    assert!(same == first && lines.contains("the registry sent nothing"), "{lines}");
    drop(listener);
    let (same, lines) = run(fixture, &spec(3)).await;
    assert!(same == first && lines.contains("connection refused"), "{lines}");
    remove(fixture, &image).await;
}

fn check_on(platform: Platform, test: impl AsyncFnOnce(&Fixture)) {
    if start() {
        check(platform, test);
    }
}

#[test]
#[ignore = "slow, often"]
fn docker_follows_a_moved_tag() {
    // A start gives the registry only a few seconds.
    knot_test_support::budget::take_all();
    check_on(Platform::Docker, a_moved_tag_is_fetched_by_policy);
}

#[test]
#[ignore = "slow"]
fn podman_service_follows_a_moved_tag() {
    knot_test_support::budget::take_all();
    check_on(Platform::Podman, a_moved_tag_is_fetched_by_policy);
}

#[test]
#[ignore = "slow, often"]
fn docker_starts_without_its_registry() {
    check_on(Platform::Docker, a_registry_that_hangs_does_not_stop_a_start);
}

#[test]
#[ignore = "slow, often"]
fn docker_fetches_from_a_registry() {
    check_on(Platform::Docker, an_image_is_fetched_from_a_registry);
}

#[test]
#[ignore = "slow"]
fn podman_service_fetches_from_a_registry() {
    check_on(Platform::Podman, an_image_is_fetched_from_a_registry);
}
