//! Gives a space and its services their systems, and resets those that cannot go with this start's images.
//!
//! A reset first writes the changes into a volume, which the space then mounts. For a service with other storage, each
//! rebuild uses the same volume. A system without a file of its users leaves neither a volume nor a notice.
//!
//! If a new name turns out to be the same image, the system stays. If the host policy denies an
//! image of a repository, the space runs the template's image, and its systems wait unused. A
//! system that returns has the files that its `/.previous` directory has by then.
//!
//! Once the policy allows a denied image again, a restart gives the space its systems back.
//!
//! An error that may pass resets nothing. If the registry is down, limits requests or refuses the login, and no server
//! sends the image, the start fails.

mod dormant;

use std::{collections::BTreeMap, time::Duration};

use knot_core::{
    agent::system,
    id::Author,
    model::{Persist, PullPolicy, Space, SystemVolume, Tree, Volume},
    replica::Doc,
};
use knot_engine::{
    Aside, Fit, InstanceSpec, Progress, StartError, SystemSpec, Systems, VolumeSpec,
};
use knot_facts::{
    failure::{Failure, StartFailure},
    guests::hides_old_files,
    indexes::volumes_of,
    systems::{key_of, key_of_repository},
};
use knot_records::{SetupProblemKind, SystemsStatus};

use super::{Origin, Setup, services::Wanted};
use crate::{
    files::volumes::{self, PREVIOUS_PATH},
    images::Supply,
    record::{self, notices},
};

/// How long previous changes stay. The first start after that removes them.
pub(super) const RETENTION: Duration = Duration::from_secs(30 * 24 * 3_600);

/// The volumes and remarks that systems add to a layout.
#[derive(Default)]
pub(super) struct Additions {
    /// Mount points by volume name. Those of systems only give them a volume, and are not used.
    pub(super) volumes: BTreeMap<String, String>,
    /// Sentences for users who open a terminal.
    pub(super) remarks: Vec<String>,
}

impl Setup<'_> {
    /// Sets the system of each container that keeps one. Applies a new recipe once no system of the previous one is left.
    pub(super) async fn add_systems(
        &self,
        origin: &Origin,
        spec: &mut InstanceSpec,
        services: &mut [Wanted],
        progress: &Progress,
    ) -> Result<Additions, StartFailure> {
        let Some(engine) = self.driver.systems() else {
            self.apply().await?;
            return Ok(Additions::default());
        };
        self.name_systems(origin, spec, services);
        let known = self.system_volumes();
        if spec.system.is_none() && known.is_empty() {
            self.apply().await?;
            return Ok(Additions::default());
        }
        let is_makeshift = self.is_makeshift(origin);
        let is_rebuild = self.space.rebuild > self.space.rebuilt && !is_makeshift;
        let is_read = self.unapplied.lock().is_some();
        let (mut record, mut additions) = (self.systems_record(), Additions::default());
        if is_rebuild {
            record.dormant.clear();
            self.write_systems(&record).await?;
        }
        self.resume_returns(engine, &mut record).await?;
        let candidates = record.dormant.clone();
        record.has_newer_image = false;
        let helper_image = spec.image.clone();
        for volume in &known {
            let Some(system @ SystemVolume::Current(service)) = SystemVolume::parse(&volume.name)
            else {
                continue;
            };
            // Without a volume or a bind, the system of a service has all its data.
            let is_brief = is_rebuild
                && services.iter().any(|one| {
                    one.spec.name == service
                        && !(one.volumes.is_empty() && one.spec.copies.is_empty())
                });
            let user = match service {
                "" => Some(&mut *spec),
                _ => services
                    .iter_mut()
                    .map(|one| &mut one.spec)
                    .find(|one| one.name == service)
                    .map(|one| &mut one.container),
            };
            let mut user = user.filter(|container| container.system.is_some());
            let fit = match user.as_deref() {
                Some(container) => {
                    match self.examine_system(engine, container, is_rebuild, progress).await? {
                        // The start of this service reports that.
                        Err(StartError::Image { .. }) if !service.is_empty() => continue,
                        fit => Some(fit?),
                    }
                }
                None => None,
            };
            let is_foreign = match user.as_deref() {
                Some(container) if is_read && !is_rebuild => {
                    self.is_foreign(service, container).await?
                }
                _ => false,
            };
            let why = match &fit {
                _ if is_rebuild => "the space was rebuilt".to_owned(),
                _ if is_foreign => "its image has changed".to_owned(),
                Some(Fit::OtherImage) => "its image has changed".to_owned(),
                Some(Fit::ImageGone(cause)) => {
                    format!("the version of its image is not available ({cause})")
                }
                None => "the space no longer keeps it".to_owned(),
                Some(fit) => {
                    record.has_newer_image |= *fit == Fit::Outdated;
                    continue;
                }
            };
            if is_makeshift {
                if let Some(container) = user.take() {
                    container.system = None;
                    self.leave_unused(system);
                }
                continue;
            }
            let next = user.as_deref().and_then(|one| Some(one.system.as_ref()?.key.as_str()));
            let dormant = if is_rebuild || is_foreign {
                None
            } else {
                self.as_dormant(service, next).await?
            };
            let (aside, name) =
                self.set_aside(engine, (service, is_brief), &why, &helper_image, progress).await?;
            if aside == Aside::Written {
                record.previous.remove(&name);
                record.dormant.extend(dormant.map(|dormant| (name, dormant)));
                self.write_systems(&record).await?;
            }
            if aside != Aside::NoSystem {
                engine.reset(&self.system_of(service)).await?;
            }
            record.keys.remove(service);
            // The other services are measured again after their start.
            *if service.is_empty() { &mut record.changes } else { &mut record.service_changes } = 0;
            if fit.is_none() {
                volumes::discard_declared(
                    self.context,
                    volume.id(),
                    self.volume_named(&volume.name).id,
                )
                .await?;
            }
        }
        self.apply().await?;
        if is_rebuild {
            self.mark_rebuilt().await?;
        }
        spec.launch.keeps_system = spec.system.is_some();
        let of_services = services.iter().map(|one| (one.spec.name.as_str(), &one.spec.container));
        let containers = Vec::from_iter(of_services.chain([("", &*spec)]));
        for (service, container) in containers {
            if !is_makeshift {
                self.wake(engine, (service, container), &candidates, &mut record, progress).await?;
            }
            if let Some(SystemSpec { volume, key, .. }) = &container.system {
                record.keys.insert(service.to_owned(), key.clone());
                additions.volumes.insert(volume.name.clone(), format!("/{}", volume.name));
            }
        }
        self.add_previous(&mut record, &mut additions).await?;
        self.write_systems(&record).await?;
        Ok(additions)
    }

    /// Returns whether a problem may keep this start from running what the space should run.
    pub(super) fn is_makeshift(&self, origin: &Origin) -> bool {
        let has_config = matches!(origin, Origin::Repository { .. });
        self.reporter.problems().iter().any(|one| may_change_images(one.kind, has_config))
    }

    /// Returns whether a system was made on another image than this start has read from the checkout.
    ///
    /// All images of a repository have one key, since older servers would reset a system with another one.
    async fn is_foreign(&self, service: &str, container: &InstanceSpec) -> Result<bool, Failure> {
        let Some(images) = self.images() else { return Ok(false) };
        let Some(origin) = self.origin_of(service).await? else { return Ok(false) };
        let has_key = container.system.as_ref().is_some_and(|one| one.key == origin.key);
        Ok(has_key
            && origin.is_whole
            && images.inspect(&container.image).await?.is_none_or(|one| one.id != origin.image))
    }

    /// Tells users that this start goes without a system. The system needs the applied recipe, so that one stays.
    fn leave_unused(&self, system: SystemVolume<'_>) {
        let is_unapplied = self.unapplied.lock().take().is_some();
        self.reporter.update(|status| {
            status.unsaved &= !is_unapplied;
            status.lacks_system |= system == SystemVolume::Current("");
        });
        let name = system.describe();
        self.lacks_image(format!("{name} is safe, but not in use: a stop keeps only volumes"));
    }

    /// Returns whether a system would be reset unasked if its container did not get the image that the repository describes.
    pub(super) async fn needs_described_image(&self, service: &str) -> Result<bool, Failure> {
        Ok(self.keeps_systems()
            && self
                .origin_of(service)
                .await?
                .is_some_and(|origin| origin.key == key_of_repository(None)))
    }

    /// Returns the subcommand of `knot space` that repeats a failed build, and resets nothing unasked.
    pub(super) fn retry_command(&self) -> &'static str {
        let keys = record::read(self.context, self.space.id()).files.systems.keys;
        // On a new home, the record has no keys yet.
        let is_built = keys.get("").is_none_or(|key| *key != key_of(&self.template.image));
        if self.keeps_systems() && is_built { "restart" } else { "rebuild" }
    }

    fn keeps_systems(&self) -> bool {
        self.template.persist == Persist::All
            && self.space.rebuild <= self.space.rebuilt
            && !self.system_volumes().is_empty()
    }

    /// Gets the image of a system, and compares it with that of its container. A rebuild asks nobody for the old image.
    async fn examine_system(
        &self,
        engine: &dyn Systems,
        container: &InstanceSpec,
        is_rebuild: bool,
        progress: &Progress,
    ) -> Result<Result<Fit, StartError>, Failure> {
        let mut container = container.clone();
        if let Some(system) = container.system.as_mut().filter(|_| is_rebuild) {
            system.may_fetch = false;
        } else if let Some(supply) = self.supply() {
            Box::pin(supply.provide_base(&container, progress)).await?;
        }
        Ok(engine.examine(&container, progress).await)
    }

    fn supply(&self) -> Option<Supply<'_>> {
        Supply::new(self.context, self.space, &**self.driver)
    }

    fn system_of(&self, service: &str) -> VolumeSpec {
        self.volume_named(&SystemVolume::Current(service).to_string())
    }

    async fn origin_of(&self, service: &str) -> Result<Option<system::Origin>, Failure> {
        let Some(shipping) = self.driver.images().and_then(|images| images.shipping()) else {
            return Ok(None);
        };
        Ok(shipping.origin(self.system_of(service).id).await?)
    }

    fn name_systems(&self, origin: &Origin, spec: &mut InstanceSpec, services: &mut [Wanted]) {
        if self.template.persist != Persist::All {
            return;
        }
        let volume_of = |service: &str| {
            let volume = self.system_of(service);
            let id = Volume::id_of(self.space.id(), &volume.name);
            VolumeSpec { has_files: volumes::is_recorded(self.context, id, volume.id), ..volume }
        };
        let system = |service: &str, key: String, is_whole: bool| SystemSpec {
            volume: volume_of(service),
            key,
            is_whole,
            may_fetch: self.template.pull != Some(PullPolicy::Never) && !is_whole,
        };
        spec.system = Some(match origin {
            Origin::Template { .. } => system("", key_of(&spec.image), false),
            Origin::Repository { saved, .. } => {
                system("", key_of_repository(saved.template_image.as_deref()), true)
            }
        });
        for service in services.iter_mut().filter(|_| self.keeps_services()) {
            let key = match service.is_of_repository {
                true => key_of_repository(None),
                false => key_of(&service.spec.container.image),
            };
            service.spec.container.system =
                Some(system(&service.spec.name, key, service.is_of_repository));
        }
    }

    /// Returns whether services keep their systems. No helper can read one that runs in another runtime.
    pub(super) fn keeps_services(&self) -> bool {
        self.template.persist == Persist::All && self.template.runtime.is_empty()
    }

    pub(super) fn volume_named(&self, name: &str) -> VolumeSpec {
        let (space, id) = (self.space.id(), Volume::id_of(self.space.id(), name));
        let known = self.context.replica.get(id).as_deref().cloned().unwrap_or_default();
        let engine = known.engine_id_since(id, self.space.volumes_reset_at);
        volumes::spec_of(self.context, space, self.template, &Tree::Volume(name.to_owned()), engine)
    }

    /// Returns the systems and previous changes that have held files since the space got its volumes.
    pub(super) fn system_volumes(&self) -> Vec<Doc<Volume>> {
        let mut all = volumes_of(&self.context.replica, self.space.id());
        all.retain(|volume| {
            SystemVolume::parse(&volume.name).is_some_and(|one| one != SystemVolume::Recipe)
                && !volume.dropped
                && volume.platform == self.template.platform
                && volumes::missing::has_existed(self.context, self.space, volume)
        });
        // Services first, because each depends on the container of the space.
        all.sort_by(|a, b| b.name.cmp(&a.name));
        all
    }

    /// Writes the changes of a system into a new volume, if it has any. Returns the outcome and that volume's name.
    ///
    /// If `is_brief`, they replace the last such changes of their service, so that rebuilds pile up no volumes.
    async fn set_aside(
        &self,
        engine: &dyn Systems,
        (service, is_brief): (&str, bool),
        why: &str,
        image: &str,
        progress: &Progress,
    ) -> Result<(Aside, String), StartFailure> {
        let system = SystemVolume::Current(service);
        let all = volumes_of(&self.context.replica, self.space.id());
        let last = all.iter().filter_map(|one| number_of(&one.name)).max().unwrap_or(0);
        let brief = all.iter().filter(|one| is_brief && one.service == service && !one.dropped);
        let reused = brief.filter_map(|one| number_of(&one.name)).max();
        let previous = SystemVolume::Previous(reused.unwrap_or(last.saturating_add(1)), service);
        let (current, aside) = (self.system_of(service), self.volume_named(&previous.to_string()));
        progress.line(format!("resetting {}, because {why}", system.describe()));
        // A reset can follow, and create the system's volume.
        let new = [current.clone(), aside.clone()];
        volumes::disks::note_creation(self.context, self.space.id(), &new).await?;
        let outcome = engine.set_aside(current.id, &aside, image).await?;
        if outcome == Aside::Untouched && reused.is_some() {
            let id = Volume::id_of(self.space.id(), &aside.name);
            volumes::discard_declared(self.context, id, aside.id).await?;
        }
        if outcome != Aside::Written {
            return Ok((outcome, aside.name));
        }
        volumes::declare(self.context, self.space, self.template, &aside).await?;
        if is_brief {
            volumes::note_service(self.context, self.space.id(), &aside.name, service, "/").await?;
        }
        let path =
            if service.is_empty() { PREVIOUS_PATH.to_owned() } else { format!("/{previous}") };
        let notice = match !service.is_empty() && self.space.rebuild > self.space.rebuilt {
            _ if hides_old_files(self.space) => {
                notices::hidden_reset(&self.space.name, system, why, previous)
            }
            true => notices::services_rebuilt(),
            false => notices::system_reset(system, why, previous, &path),
        };
        record::warn(self.context, self.space.id(), notice).await?;
        Ok((outcome, aside.name))
    }

    pub(super) async fn mark_rebuilt(&self) -> Result<(), Failure> {
        let (rebuild, by) = (self.space.rebuild, Author::Server(self.context.me));
        let edit = self.context.replica.edit(self.space.id(), by, move |edit| {
            edit.set(Space::rebuilt, rebuild.max(edit.rebuilt));
            Ok(())
        });
        Ok(edit.await.map(drop)?)
    }

    /// Mounts the previous changes, and discards those that have expired.
    async fn add_previous(
        &self,
        record: &mut SystemsStatus,
        additions: &mut Additions,
    ) -> Result<(), Failure> {
        let (replica, since) = (&self.context.replica, std::mem::take(&mut record.previous));
        let mut all = self.system_volumes();
        all.retain(|volume| number_of(&volume.name).is_some());
        all.sort_by_key(|volume| std::cmp::Reverse(number_of(&volume.name)));
        for volume in all {
            let (name, since) =
                (&volume.name, since.get(&volume.name).copied().unwrap_or_else(|| replica.now()));
            if replica.has_passed(since, RETENTION) {
                volumes::discard_declared(self.context, volume.id(), self.volume_named(name).id)
                    .await?;
                continue;
            }
            let Some(previous @ SystemVolume::Previous(_, service)) = SystemVolume::parse(name)
            else {
                continue;
            };
            let is_newest =
                service.is_empty() && !additions.volumes.values().any(|path| path == PREVIOUS_PATH);
            let path = if is_newest { PREVIOUS_PATH.to_owned() } else { format!("/{name}") };
            if (is_newest || record.previous.is_empty()) && !hides_old_files(self.space) {
                additions.remarks.push(format!(
                    "{path} has {} for 30 days after its reset; `knot volume delete {}:{name}` removes them at the next stop",
                    previous.describe(),
                    self.space.name
                ));
            }
            record.previous.insert(name.clone(), since);
            additions.volumes.insert(name.clone(), path);
        }
        Ok(())
    }
}

/// Returns whether a start without this problem may have other images. This start must then reset no system.
fn may_change_images(problem: SetupProblemKind, has_config: bool) -> bool {
    match problem {
        // The configuration may be in a missing submodule.
        SetupProblemKind::IncompleteCheckout => !has_config,
        SetupProblemKind::NotSaved
        | SetupProblemKind::ServiceFailed
        | SetupProblemKind::ServiceRestarting => false,
        _ => true,
    }
}

/// Returns the number of a volume with previous changes.
fn number_of(name: &str) -> Option<u64> {
    match SystemVolume::parse(name)? {
        SystemVolume::Previous(number, _) => Some(number),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_problem_with_an_image_delays_a_reset() {
        assert!(may_change_images(SetupProblemKind::NoImage, true));
        assert!(may_change_images(SetupProblemKind::IncompleteCheckout, false));
        assert!(!may_change_images(SetupProblemKind::IncompleteCheckout, true));
    }
}
