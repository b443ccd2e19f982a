//! Brings a system back from its previous changes, once its image is back.
//!
//! A return sets the present system aside, notes in the record that it has begun, copies the changes, and discards
//! their volume last. After an interruption, the next start continues from that note.

use std::{collections::BTreeMap, time::Duration};

use knot_core::{
    clock::Timestamp,
    generation::Generation,
    model::{SystemVolume, Volume},
};
use knot_engine::{Fit, InstanceSpec, Progress, SystemSpec, Systems};
use knot_facts::failure::{Failure, StartFailure};
use knot_records::{DormantSystem, SpaceStatus, SystemsStatus};

use super::{Setup, number_of};
use crate::{
    files::volumes,
    record::{self, FilesEvent, notices},
};

/// How long a system may still take the place of the one that has displaced it. Later, users have settled in that one.
const GRACE: Duration = Duration::from_secs(24 * 3_600);
/// Maximum length of a key in the record. A space can forge the one in its files.
const MAX_KEY_LEN: usize = 128;

/// Dormant systems by the name of their volume.
pub(super) type Dormant = BTreeMap<String, DormantSystem>;

impl Setup<'_> {
    /// Returns this home's record, with the dormant systems of the space's latest start on any home.
    pub(super) fn systems_record(&self) -> SystemsStatus {
        let mut record = record::read(self.context, self.space.id()).files.systems;
        for (_, status) in self.context.replica.all_records::<SpaceStatus>(self.space.id()) {
            let SystemsStatus { dormant, dormant_at, .. } = status.files.systems;
            if dormant_at > record.dormant_at {
                (record.dormant, record.dormant_at) = (dormant, dormant_at);
            }
        }
        let volumes = self.system_volumes();
        record.dormant.retain(|name, _| volumes.iter().any(|volume| volume.name == *name));
        // A copy begins with the record of its original, whose generations are higher.
        let next = record.dormant_at.map(|at| Generation { n: at.n.saturating_add(1), ..at });
        record.dormant_at = next.max(Some(self.plain.launch.generation));
        record
    }

    pub(super) async fn write_systems(&self, record: &SystemsStatus) -> Result<(), Failure> {
        let event = FilesEvent::Systems(record.clone()).into();
        Ok(record::write(self.context, self.space.id(), event).await?)
    }

    /// Describes a system that gives way to one with the key `next`. Returns `None` if it is new.
    pub(super) async fn as_dormant(
        &self,
        service: &str,
        next: Option<&str>,
    ) -> Result<Option<DormantSystem>, Failure> {
        let origin = self.origin_of(service).await?;
        Ok(origin.filter(|one| one.key.len() <= MAX_KEY_LEN).map(|origin| {
            let mut dormant = DormantSystem::default();
            dormant.displaced =
                (next == Some(origin.key.as_str())).then(|| self.context.replica.now());
            dormant.key = origin.key;
            dormant.guests =
                knot_facts::guests::entitled(&self.context.replica, self.space.id(), self.space);
            dormant
        }))
    }

    /// Completes the returns that an earlier start has begun.
    pub(super) async fn resume_returns(
        &self,
        engine: &dyn Systems,
        record: &mut SystemsStatus,
    ) -> Result<(), StartFailure> {
        for (name, dormant) in record.dormant.clone() {
            if let Some(SystemVolume::Previous(_, service)) = SystemVolume::parse(&name)
                && dormant.returning_to == Some(self.system_of(service).id)
            {
                self.complete_return(engine, &name, service, record).await?;
            }
        }
        Ok(())
    }

    /// Gives a container the newest of the `candidates` that has its image.
    pub(super) async fn wake(
        &self,
        engine: &dyn Systems,
        (service, container): (&str, &InstanceSpec),
        candidates: &Dormant,
        record: &mut SystemsStatus,
        progress: &Progress,
    ) -> Result<(), StartFailure> {
        let (Some(system), replica) = (&container.system, &self.context.replica) else {
            return Ok(());
        };
        let Some((name, dormant)) =
            choose(candidates, service, &system.key, replica.certainly_before(GRACE))
        else {
            return Ok(());
        };
        let mut dormant = dormant.clone();
        let mut shares = self.space.numbered_shares().into_iter();
        if shares.any(|(guest, number)| dormant.guests.get(&guest) != Some(&number)) {
            // It has files from before a share, so it stays among the previous changes.
            dormant.displaced.get_or_insert_with(|| replica.now());
            record.dormant.insert(name.to_owned(), dormant);
            return Ok(());
        }
        match self.examine_dormant(engine, container, system, name, progress).await {
            Ok(fit @ (Fit::Current | Fit::Outdated)) => {
                record.has_newer_image |= fit == Fit::Outdated
            }
            // If another system has its place already, the start does not depend on this one.
            Err(failure) if dormant.displaced.is_none() => return Err(failure.into()),
            _ => {
                dormant.displaced.get_or_insert_with(|| replica.now());
                record.dormant.insert(name.to_owned(), dormant);
                return Ok(());
            }
        }
        let (why, image) = ("the earlier one has its image again", &container.image);
        let aside = self.set_aside(engine, (service, false), why, image, progress).await?;
        // Also a system that the space did not keep until now needs a volume, or it would count as lost.
        engine.reset(&system.volume).await?;
        volumes::declare(self.context, self.space, self.template, &system.volume).await?;
        tracing::info!(space = %self.space.id(), name, ?aside, "a system returns");
        dormant.returning_to = Some(system.volume.id);
        record.dormant.retain(|other, one| !is_of(other, service) || one.key != system.key);
        record.dormant.insert(name.to_owned(), dormant);
        self.write_systems(record).await?;
        progress.line(format!("bringing back {}", SystemVolume::Current(service).describe()));
        self.complete_return(engine, name, service, record).await
    }

    async fn examine_dormant(
        &self,
        engine: &dyn Systems,
        container: &InstanceSpec,
        system: &SystemSpec,
        name: &str,
        progress: &Progress,
    ) -> Result<Fit, Failure> {
        let volume = self.volume_named(name);
        let (id, system) = (volume.id, Some(SystemSpec { volume, ..system.clone() }));
        let previous = InstanceSpec { system, ..container.clone() };
        if let Some(supply) = self.supply() {
            supply.provide_base(&previous, progress).await?;
        }
        Ok(engine.examine_previous(&previous, id, progress).await?)
    }

    async fn complete_return(
        &self,
        engine: &dyn Systems,
        name: &str,
        service: &str,
        record: &mut SystemsStatus,
    ) -> Result<(), StartFailure> {
        let (space, previous, system) =
            (self.space.id(), self.volume_named(name).id, self.system_of(service));
        engine.bring_back(previous, &system).await?;
        let notice = notices::system_returned(SystemVolume::Current(service), name);
        record::warn(self.context, space, notice).await?;
        volumes::discard_declared(self.context, Volume::id_of(space, name), previous).await?;
        record.dormant.remove(name);
        Ok(())
    }
}

/// Returns the newest dormant system of a service with a key, unless it was displaced before `settled`.
fn choose<'a>(
    all: &'a Dormant,
    service: &str,
    key: &str,
    settled: Option<Timestamp>,
) -> Option<(&'a str, &'a DormantSystem)> {
    let fitting = all.iter().filter(|(name, one)| is_of(name, service) && one.key == key);
    let (name, newest) = fitting.max_by_key(|(name, _)| number_of(name))?;
    newest.displaced.is_none_or(|since| Some(since) > settled).then_some((name.as_str(), newest))
}

fn is_of(name: &str, service: &str) -> bool {
    matches!(SystemVolume::parse(name), Some(SystemVolume::Previous(_, of)) if of == service)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_system_of_an_image_returns_unless_users_have_settled_in_another() {
        let all = [
            (".previous-9", "a", None),
            (".previous-10", "a", None),
            (".previous-11-db", "a", None),
            (".previous-12", "b", None),
            (".previous-13", "b", Some(Timestamp(5))),
        ];
        let all = Dormant::from(all.map(|(name, key, displaced)| {
            let mut one = DormantSystem::default();
            (one.key, one.displaced) = (key.to_owned(), displaced);
            (name.to_owned(), one)
        }));
        for (service, key, settled, expected) in [
            ("", "a", 9, Some(".previous-10")),
            ("db", "a", 9, Some(".previous-11-db")),
            ("db", "b", 0, None),
            ("", "b", 4, Some(".previous-13")),
            ("", "b", 5, None),
        ] {
            let chosen = choose(&all, service, key, Some(Timestamp(settled)));
            assert_eq!(chosen.map(|(name, _)| name), expected, "{service} {key} {settled}");
        }
    }
}
