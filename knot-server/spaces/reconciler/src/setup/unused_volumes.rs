//! Tells users which volumes a start leaves unused, and which new ones can look like lost files.

use std::path::Path;

use knot_core::{
    generation::Generation,
    model::{Repository, SystemVolume, Template, Volume},
    replica::Doc,
};
use knot_engine::{InstanceSpec, Mount};
use knot_facts::{failure::Failure, guests::hides_old_files};
use knot_records::{NoticeTopic, SpaceNotice};
use uuid::Uuid;

use super::{Setup, services::Wanted};
use crate::{
    files::volumes::{self, OTHER_VOLUMES},
    record::{self, Event, notices},
};

/// A volume at its mount point in a service.
#[derive(Clone, Copy)]
struct Use<'a> {
    volume: &'a str,
    service: &'a str,
    path: &'a str,
}

impl Setup<'_> {
    /// Drops the volumes that `template` no longer has, and renews the notices. `new` are those that this start has
    /// created. Deletes the dropped volumes of a repository that are empty, and returns mounts in `/.volumes` for those
    /// that have files: there, the space's agent reads them for backups.
    pub(super) async fn review_volumes(
        &self,
        template: &Template,
        services: &[Wanted],
        new: &[String],
        checkout: &str,
    ) -> Result<Vec<Mount>, Failure> {
        let (context, space) = (self.context, self.space);
        let mut uses = uses(services);
        for one in &uses {
            volumes::note_service(context, space.id(), one.volume, one.service, one.path).await?;
        }
        let mut unused = Vec::new();
        for volume in volumes::mark_dropped(context, space, template).await? {
            let engine = self.volume_named(&volume.name).id;
            match self.is_worthless(&volume, engine).await {
                true => volumes::discard_declared(context, volume.id(), engine).await?,
                false => unused.push(volume),
            }
        }
        let is_new = |name: &str| new.iter().any(|one| one == name);
        uses.retain(|one| is_new(one.volume));
        let (mut all, mut mounts) = (Vec::new(), Vec::new());
        // At the first start, every volume is new.
        if !unused.is_empty() || space.rebuild > Generation::default() {
            let empty = |one: &Use<'_>| notices::volume_new(one.volume, one.service, one.path);
            all.extend(uses.iter().map(empty));
            let mounted = template.volumes.iter().filter(|(name, _)| is_new(name));
            let mounted = mounted.filter(|_| self.images().is_some());
            all.extend(mounted.filter_map(|(name, path)| covering(name, path, checkout)));
        }
        for volume in unused {
            let name = &volume.name;
            let heir = successor(&volume.service, &volume.service_path, &uses);
            let earlier = self.earlier_volume(name).filter(|_| volume.successor.is_empty());
            let inherited = earlier.as_ref().map(|one| one.successor.as_str());
            let heir = heir
                .filter(|_| needs_successor(&volume, template))
                .or(inherited.filter(|one| !one.is_empty()));
            if let Some(one) = earlier.as_ref().filter(|_| volume.service.is_empty()) {
                let (service, path) = (&one.service, &one.service_path);
                volumes::note_service(context, space.id(), name, service, path).await?;
            }
            if let Some(heir) = heir {
                volumes::note_successor(context, volume.id(), heir).await?;
            }
            all.push(notices::volume_hidden(&space.name, name));
            if volume.platform == template.platform {
                let path = format!("{OTHER_VOLUMES}/{name}");
                mounts.push(Mount { volume: self.volume_named(name), path });
            }
        }
        record::renew_warnings(context, space.id(), NoticeTopic::VolumeHidden, all).await?;
        Ok(mounts)
    }

    /// Adds the `unused` volumes to a development container, or takes the previous changes from a space that hides its
    /// old files. A helper then reads them for backups.
    pub(super) async fn mount_old_files(
        &self,
        spec: &mut InstanceSpec,
        mut unused: Vec<Mount>,
    ) -> Result<(), Failure> {
        let is_previous = |mount: &Mount| {
            matches!(SystemVolume::parse(&mount.volume.name), Some(SystemVolume::Previous(..)))
        };
        if hides_old_files(self.space) {
            spec.mounts.retain(|mount| !is_previous(mount));
            return Ok(());
        }
        unused.retain(|_| self.images().is_some());
        if !unused.is_empty() || spec.mounts.iter().any(is_previous) {
            record::write(self.context, self.space.id(), Event::OldFilesMounted).await?;
        }
        spec.mounts.extend(unused);
        Ok(())
    }

    /// Returns whether this start has dropped a volume of a repository in which the engine sees nothing.
    async fn is_worthless(&self, volume: &Volume, engine: Uuid) -> bool {
        let is_due = !volume.dropped && !volume.keep && volume.platform == self.template.platform;
        match self.images().filter(|_| is_due) {
            Some(images) => images.is_volume_empty(engine).await.unwrap_or(false),
            None => false,
        }
    }

    /// Returns the volume with this name before the space was undeleted, or in the space whose files or backup it began
    /// with. Only the files of a volume pass on, so only that document knows what they were for.
    fn earlier_volume(&self, name: &str) -> Option<Doc<Volume>> {
        let earlier = self.space.predecessor().or(self.space.original).or(self.space.restored_from);
        let id = Volume::id_of(earlier?, name);
        self.context.replica.get(id).or_else(|| self.context.replica.deleted(id))
    }
}

/// Returns the first use of each volume of these services, except for the checkout.
fn uses(services: &[Wanted]) -> Vec<Use<'_>> {
    let mut all = Vec::<Use<'_>>::new();
    for service in services {
        for (path, volume) in &service.volumes {
            if volume != Repository::VOLUME && all.iter().all(|one| one.volume != volume) {
                all.push(Use { volume, service: &service.spec.name, path });
            }
        }
    }
    all
}

/// Returns the notice for a new volume, if its mount point is inside the checkout.
fn covering(name: &str, path: &str, checkout: &str) -> Option<SpaceNotice> {
    let rest = Path::new(path).strip_prefix(checkout).ok()?.to_str()?;
    let files = format!("{OTHER_VOLUMES}/{}/{rest}", Repository::VOLUME);
    (!rest.is_empty()).then(|| notices::checkout_covered(name, path, &files))
}

/// Returns whether a start chooses the successor of a volume. An earlier choice holds while that volume is in use.
fn needs_successor(volume: &Volume, template: &Template) -> bool {
    !volume.dropped
        || !(volume.successor.is_empty() || template.volumes.contains_key(&volume.successor))
}

/// Returns the new volume to suggest for the files that a service had at a path: the only one with that path, or else
/// of that service.
fn successor<'a>(service: &str, path: &str, new: &[Use<'a>]) -> Option<&'a str> {
    let only = |fits: &dyn Fn(&Use<'a>) -> bool| {
        let mut found = new.iter().filter(|one| fits(one));
        found.next().filter(|_| found.next().is_none()).map(|one| one.volume)
    };
    only(&|one| one.service == service && one.path == path)
        .or_else(|| only(&|one| one.path == path))
        .or_else(|| only(&|one| one.service == service))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_successor_has_the_same_path_or_service_and_no_rival() {
        let new = [("a", "postgres", "/pg"), ("b", "redis", "/data"), ("c", "queue", "/data")]
            .map(|(volume, service, path)| Use { volume, service, path });
        assert_eq!(successor("db", "/pg", &new), Some("a"));
        assert_eq!(successor("postgres", "/pg/data", &new), Some("a"));
        assert_eq!(successor("queue", "/data", &new), Some("c"));
        assert_eq!(successor("cache", "/data", &new), None);
        assert_eq!(successor("mail", "/spool", &new[..1]), None);
        assert_eq!(successor("", "", &new[..1]), None);
    }

    #[test]
    fn a_successor_is_chosen_again_once_it_is_unused_itself() {
        let volumes = [("pg-data".to_owned(), "/pg".to_owned())].into();
        let template = Template { volumes, ..Template::default() };
        for (name, expected) in [("db-data", true), ("pg-data", false), ("", false)] {
            let volume = Volume { dropped: true, successor: name.to_owned(), ..Volume::default() };
            assert_eq!(needs_successor(&volume, &template), expected, "{name}");
        }
        assert!(needs_successor(&Volume::default(), &template));
    }

    #[test]
    fn only_a_volume_inside_the_checkout_covers_its_files() {
        let notice = covering("repo-storage", "/w/storage", "/w").unwrap();
        assert!(notice.message.ends_with("/.volumes/checkout/storage"), "{}", notice.message);
        assert!(covering("checkout", "/w", "/w").or(covering("other", "/work", "/w")).is_none());
    }
}
