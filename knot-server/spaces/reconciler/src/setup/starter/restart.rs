//! Restarts a service of a running space, with the steps of its first start.
//!
//! The worker stops and starts the containers itself. A task then waits for each health check, and leaves the record to the worker.
//!
//! No engine changes the mounts of a running container. So to empty a volume that the space's own container has, the
//! home records the request and restarts the whole space, whose next start empties the volume.

mod containers;

use std::{mem::take, sync::Arc};

use knot_core::{
    agent::workspace::{MAX_PROBLEM_LEN, line},
    id::{Author, Id},
    model::{ServiceRestart, Space, Volume},
    replica::{Doc, EditError},
};
use knot_engine::{Driver, Instance, InstanceSpec, Progress, Services};
use knot_facts::{failure::Failure, resolved_template::ResolvedTemplate, volumes::engine_id};
use knot_records::{ServicePhase, SpaceStatus, WorkspaceStatus};

use self::containers::describe_loss;
use super::{
    Dependencies, Starter, Startup, State,
    stored_start::{self, Reached},
};
use crate::{
    context::{Context, given_secrets},
    files::volumes::aside::{self, OldNames},
    record::{self, Event},
    setup::{
        Revision, Setup,
        addresses::Place,
        directory::Directory,
        reporter::Reporter,
        service_reports::{STEP, record_failure, reporter_of},
    },
};

/// The services of a running instance.
#[derive(Clone, Copy)]
pub(crate) struct Restarter<'a> {
    pub(crate) context: &'a Context,
    pub(crate) driver: &'a Arc<dyn Driver>,
    pub(crate) instance: &'a Instance,
}

impl<'a> Restarter<'a> {
    fn reporter(self) -> Reporter<'a> {
        reporter_of(self.context, self.instance)
    }

    fn load(self) -> Option<(&'a dyn Services, Startup, Reached)> {
        let (startup, reached) = stored_start::load(self.context, self.instance)?;
        Some((self.driver.services()?, startup, reached))
    }

    fn starter(
        self,
        engine: &'a dyn Services,
        reporter: &'a Reporter<'a>,
        progress: &'a Progress,
        startup: &'a Startup,
        (hosts, neighbours, states): Reached,
    ) -> Starter<'a> {
        let (instance, addresses) = (self.instance, &startup.addresses);
        let directory = Directory { engine, instance, addresses, hosts, neighbours };
        let start_deadline = self.context.options.start_deadline;
        Starter { reporter, start_deadline, instance, startup, directory, engine, progress, states }
    }

    /// Takes up a request, or refuses it. Returns the record with the outcome, in which each service that has yet to
    /// pass a check is [`ServicePhase::Starting`].
    ///
    /// `prepare` fills in a revision of the template as a start would do now, and adds the instance that it describes.
    /// Without a `request`, this continues one to empty volumes, which the end of the server's process has cut short.
    pub(crate) async fn restart<F>(
        self,
        space: &Doc<Space>,
        status: &SpaceStatus,
        name: &str,
        request: Option<ServiceRestart>,
        prepare: impl FnOnce(Revision) -> F,
    ) -> Result<Box<WorkspaceStatus>, EditError>
    where
        F: Future<Output = Result<(ResolvedTemplate, InstanceSpec), Failure>>,
    {
        let (context, reporter) = (self.context, self.reporter());
        let outcome = || reporter.status().unwrap_or_default();
        let refuse = |why: String| {
            reporter.update_service(name, |own| own.refusal = Some(line(&why, MAX_PROBLEM_LEN)));
        };
        let mut to_empty = OldNames::new();
        reporter.update_service(name, |own| {
            if request.is_some() {
                own.restarts = own.restarts.saturating_add(1);
                (own.refusal, own.loss) = (None, None);
                own.emptied.clear();
            } else {
                // So a refusal ends the request.
                (to_empty, own.phase) = (take(&mut own.to_empty), ServicePhase::Settled);
            }
        });
        let Some((engine, mut startup, reached)) = self.load() else {
            if request.is_none() {
                // The service may have stopped, and only a start of the space can bring it back.
                return self.restart_space(&reporter, name, to_empty).await;
            }
            refuse("the home no longer knows how it has started it; restart the space".to_owned());
            return Ok(outcome());
        };
        if request.is_some_and(|one| one.empties_volumes) {
            to_empty = aside::old_names(context, space.id(), &startup.volume_names(name));
        }
        let emptied = Vec::from_iter(to_empty.keys().cloned());
        let (group, mut used) = (startup.group_of(name, &emptied), Vec::<String>::new());
        for (spec, _) in &startup.services {
            if group.contains(&spec.name) {
                used.extend(spec.container.mounts.iter().map(|mount| mount.volume.name.clone()));
            }
        }
        if let Some(why) = self.obstacle(status, request, &used) {
            refuse(why);
            return Ok(outcome());
        }
        if startup.mounts_any(&emptied) {
            return self.restart_space(&reporter, name, to_empty).await;
        }
        let masked =
            |why: &str| given_secrets::mask(context, space.id(), status.generation).text(why);
        let prepared = prepare(startup.inputs.revision.clone()).await;
        let renewed = prepared.and_then(|(template, plain)| {
            let setup = Setup::new(context, space, &template, self.driver, plain);
            setup.renew(&mut startup, &group, &reporter)
        });
        if let Err(Failure(why)) = renewed {
            refuse(masked(&why));
            return Ok(outcome());
        }
        for one in &group {
            reporter.update_service(one, |own| {
                own.phase = ServicePhase::Restarting;
                own.to_empty.clear();
            });
        }
        reporter.update_service(name, |own| own.to_empty.clone_from(&to_empty));
        reporter.update(|all| all.home_problems.retain(|one| !group.contains(&one.subject)));
        record::write(context, space.id(), Event::SetUp(reporter.status())).await?;

        let (progress, grace) = (reporter.progress(STEP), context.options.stop_grace);
        progress.line(format!("restarting {}", group.join(", ")));
        let fail_all = |why: String| {
            for one in &group {
                record_failure(&reporter, one, &why, None);
                reporter.update_service(one, |own| own.phase = ServicePhase::Settled);
            }
            outcome()
        };
        if let Err(error) = engine.stop_named_services(self.instance, &group, grace).await {
            return Ok(fail_all(format!("could not be stopped: {error}")));
        }
        if !to_empty.is_empty() {
            if let Err(error) = aside::empty(context, space, &to_empty).await {
                refuse(format!("emptying its volumes failed: {error}"));
            }
            let done = aside::emptied(context, space.id(), &to_empty);
            reporter.update_service(name, |own| own.emptied = done);
            // At once, because a stop may follow.
            reporter.publish().await;
            reporter.update_service(name, |own| own.to_empty.clear());
        }
        if let Err(Failure(why)) = self.provide_volumes(space, &mut startup, &group).await {
            return Ok(fail_all(format!("did not get its volumes: {why}")));
        }
        let mut starter = self.starter(engine, &reporter, &progress, &startup, reached);
        let before = starter.containers(&group).await;
        let announced = starter.start_again(&group).await;
        if let Some(loss) = describe_loss(&before, &starter.containers(&group).await) {
            progress.line(&loss);
            reporter.update_service(name, |own| own.loss = Some(line(&loss, MAX_PROBLEM_LEN)));
        }
        stored_start::store(context, &starter);
        if let Err(error) = announced {
            refuse(format!("the space has not learned its address: {error}; restart it again"));
        }
        Ok(outcome())
    }

    /// Records that the next start must empty volumes of a service, and then requests that start. The home checks it as
    /// any other restart. After a crash in between, the record leads here again.
    async fn restart_space(
        self,
        reporter: &Reporter<'_>,
        name: &str,
        to_empty: OldNames,
    ) -> Result<Box<WorkspaceStatus>, EditError> {
        let (context, labels) = (self.context, &self.instance.labels);
        let (space, generation) = (Id::<Space>::from_uuid(labels.space), labels.generation);
        reporter.update_service(name, |own| {
            (own.phase, own.to_empty) = (ServicePhase::Restarting, to_empty);
        });
        record::write(context, space, Event::SetUp(reporter.status())).await?;
        let edit = context.replica.edit(space, Author::Server(context.me), move |edit| {
            edit.set(Space::restart, generation.max(edit.restart));
            Ok(())
        });
        edit.await?;
        Ok(reporter.status().unwrap_or_default())
    }

    /// Gives the services of a `group` the volumes that the documents lead to, and creates those that were emptied, also
    /// by an earlier request. With another volume, a service gets a new container.
    async fn provide_volumes(
        self,
        space: &Doc<Space>,
        startup: &mut Startup,
        group: &[String],
    ) -> Result<(), Failure> {
        for (spec, _) in &mut startup.services {
            if !group.contains(&spec.name) {
                continue;
            }
            for mount in &mut spec.container.mounts {
                let id = Volume::id_of(space.id(), &mount.volume.name);
                let Some(volume) = self.context.replica.get(id) else { continue };
                if volume.dropped && volume.exchanged {
                    aside::create(self.context, space, &volume, &**self.driver).await?;
                }
                mount.volume.id = engine_id(id, &volume, Some(&**space));
            }
        }
        Ok(())
    }

    /// Returns why a request must not stop anything. Its services need the volumes that are `used`.
    fn obstacle(
        self,
        status: &SpaceStatus,
        request: Option<ServiceRestart>,
        used: &[String],
    ) -> Option<String> {
        if request.is_some_and(|one| one.has_expired(self.context.replica.now())) {
            let why = "the request has reached the home too late; repeat it, and if that fails too, ask an admin to \
                       check the servers' clocks";
            return Some(why.to_owned());
        }
        let volume = used.iter().find(|one| status.files.missing.contains(*one))?;
        Some(format!("the volume {volume} has disappeared; restart the space, which restores it"))
    }

    /// Waits for a restarted service as a start of the space does. Returns a record with the outcome for that service.
    pub(crate) async fn settle(self, name: &str) -> WorkspaceStatus {
        let reporter = self.reporter();
        let progress = reporter.progress(STEP);
        reporter.update_service(name, |own| own.phase = ServicePhase::Settled);
        if let Some((engine, startup, reached)) = self.load()
            && let Some(State::Started(mut service)) = reached.2.get(name).cloned()
        {
            if !startup.awaits_health(name) {
                service.check.clear();
            }
            let mut starter = self.starter(engine, &reporter, &progress, &startup, reached);
            starter.settle(name, service, startup.awaits_end(name)).await;
        } else {
            record_failure(&reporter, name, "could not be checked", None);
        }
        *reporter.status().unwrap_or_default()
    }

    /// Records a restart that the end of the server's process has cut short.
    pub(crate) async fn give_up(self, name: &str) -> Result<(), EditError> {
        let reporter = self.reporter();
        let advice = format!(
            "start it with `knot space restart {} --service {name}`",
            reporter.space_name()
        );
        reporter.update_service(name, |own| own.phase = ServicePhase::Settled);
        record_failure(&reporter, name, "was interrupted in its restart", Some(advice));
        let space = Id::from_uuid(self.instance.labels.space);
        record::write(self.context, space, Event::SetUp(reporter.status())).await
    }
}

impl Startup {
    /// Returns the services that each container waits for.
    fn all_dependencies(&self) -> impl Iterator<Item = &Dependencies> {
        self.services.iter().map(|(_, dependencies)| dependencies).chain([&self.dependencies])
    }

    /// Returns whether a start waits for the health check of a service, if that has one.
    fn awaits_health(&self, name: &str) -> bool {
        self.services.iter().any(|(spec, _)| spec.name == name && self.checks(spec))
            || self.all_dependencies().flat_map(|all| &all.healthy).any(|one| one == name)
    }

    /// Returns whether a start waits for the end of a service.
    fn awaits_end(&self, name: &str) -> bool {
        self.all_dependencies().flat_map(|all| &all.completed).any(|one| one == name)
    }

    /// Returns the phase of a service that has just been started again.
    fn phase_of(&self, name: &str, state: Option<&State>) -> ServicePhase {
        let Some(State::Started(service)) = state else { return ServicePhase::Settled };
        let is_awaited =
            self.awaits_end(name) || (self.awaits_health(name) && !service.check.is_empty());
        if is_awaited { ServicePhase::Starting } else { ServicePhase::Settled }
    }

    /// Returns a service, those that have the volumes to empty, and those that would lose their network with any of
    /// them. They are in the order of their starts.
    fn group_of(&self, service: &str, emptied: &[String]) -> Vec<String> {
        let mut group = Vec::new();
        for (spec, _) in &self.services {
            let place = self.addresses.places.get(&spec.name);
            if spec.name == service
                || self.volumes_of(spec).any(|mount| emptied.contains(&mount.volume.name))
                || matches!(place, Some(Place::Beside(owner)) if group.contains(owner))
            {
                group.push(spec.name.clone());
            }
        }
        group
    }
}

#[cfg(test)]
mod tests {
    use knot_engine::{Mount, Service, ServiceSpec, VolumeSpec};

    use super::*;

    fn mount(name: &str) -> Mount {
        let volume = VolumeSpec { name: name.to_owned(), ..VolumeSpec::default() };
        Mount { volume, path: format!("/{name}") }
    }

    /// `db` and `dump` share a volume, and `tunnel` has the network of `dump`. All have the checkout, and a bind.
    fn startup() -> Startup {
        let mut startup = Startup::default();
        for (name, volume) in
            [("db", "rows"), ("dump", "rows"), ("tunnel", "keys"), ("web", "logs")]
        {
            let mut spec = ServiceSpec { name: name.to_owned(), ..ServiceSpec::default() };
            spec.container.mounts = vec![mount(volume), mount("checkout"), mount("bound")];
            spec.container.checkout = Some(mount("checkout"));
            spec.container.environment.insert("PASSWORD".to_owned(), name.to_owned());
            startup.services.push((spec, Default::default()));
        }
        startup.addresses.places.insert("tunnel".to_owned(), Place::Beside("dump".to_owned()));
        startup.substitutes.insert("bound".to_owned());
        startup.addresses.owners.insert(5432, "db".to_owned());
        startup
    }

    #[test]
    fn services_restart_together_if_they_share_a_network_or_an_emptied_volume() {
        let startup = startup();
        assert_eq!(startup.group_of("db", &[]), ["db"]);
        assert_eq!(startup.group_of("tunnel", &[]), ["tunnel"]);
        assert_eq!(startup.group_of("dump", &[]), ["dump", "tunnel"]);
        let emptied = startup.volume_names("db");
        assert_eq!(emptied, ["rows"]);
        assert_eq!(startup.group_of("db", &emptied), ["db", "dump", "tunnel"]);
    }

    #[test]
    fn only_a_volume_to_empty_makes_the_space_restart() {
        let mut startup = startup();
        for name in ["checkout", "bound", "keys"] {
            startup.mounted.insert(name.to_owned(), Default::default());
        }
        assert!(!startup.mounts_any(&startup.volume_names("db")));
        assert!(startup.mounts_any(&startup.volume_names("tunnel")));
    }

    #[test]
    fn a_restarted_service_is_starting_only_if_a_start_would_wait_for_it() {
        use ServicePhase::{Settled, Starting};
        let mut startup = startup();
        startup.dependencies.healthy.push("db".to_owned());
        startup.services[3].1.completed.push("dump".to_owned());
        for (name, check, expected) in [
            ("db", Some("true"), Starting),
            ("db", None, Settled),
            ("dump", None, Starting),
            // Nothing waits for the check of its image.
            ("web", Some("true"), Settled),
        ] {
            let check = Vec::from_iter(check.map(str::to_owned));
            let state = State::Started(Service { id: String::new(), ports: Vec::new(), check });
            assert_eq!(startup.phase_of(name, Some(&state)), expected, "{name}");
        }
        assert_eq!(startup.phase_of("dump", Some(&State::Failed)), Settled);
    }

    #[test]
    fn a_stored_start_has_the_settings_of_its_services() {
        let before = startup();
        let after: Startup = serde_json::from_slice(&serde_json::to_vec(&before).unwrap()).unwrap();
        assert_eq!(after.services[1].0.container, before.services[1].0.container);
        assert_eq!(after.addresses.places, before.addresses.places);
        assert_eq!(after.addresses.owners, before.addresses.owners);
    }
}
