//! A home without an engine. It follows the documents, and asks knot's own functions what a start gets.
//!
//! The space of a disabled owner keeps running, as on a home that is late. Its ports must close all the same.

use std::collections::HashMap;

use knot_backups::volumes::audience::{Readers, is_present};
use knot_core::{
    clock::Timestamp,
    generation::Generation,
    id::Id,
    model::{DesiredState, ObservedState, SnapshotRef, Source, Space, Template, Volume},
    net::KeyPair,
    replica::Doc,
};
use knot_facts::{
    guests::{self, Departure},
    resolved_template::{ResolvedTemplate, resolve},
    secrets::{grants, parameters},
};
use knot_records::{
    AsideRecord, AsideSet, Audience, BackupReason, Snapshot, SpaceBackups, SpaceStatus,
    VolumeStatus,
};
use knot_rights::principal::Principal;
use uuid::Uuid;

use super::{
    deeds::{Kind, Marker, Markers},
    play::PARAMETER,
};
use crate::api::fixture::Server;

/// The name of the template's only volume.
const VOLUME: &str = "data";

#[derive(Default)]
pub(super) struct Home {
    pub(super) spaces: HashMap<Id<Space>, Kept>,
    /// The files of each backup, by its id.
    pub(super) backups: HashMap<String, Markers>,
}

/// What the home has of one space.
#[derive(Default)]
pub(super) struct Kept {
    /// `None` while the space awaits its files.
    pub(super) files: Option<Markers>,
    /// The files of each set, by its id. That is also the name of its only disk.
    pub(super) sets: HashMap<String, Markers>,
    pub(super) instance: Option<Instance>,
    pub(super) status: SpaceStatus,
    pub(super) record: SpaceBackups,
}

pub(super) struct Instance {
    pub(super) variables: Markers,
    pub(super) network: Uuid,
    pub(super) port: Marker,
}

impl Home {
    /// Brings a space into the state that its document asks for.
    pub(super) async fn follow(&mut self, server: &Server, id: Id<Space>, number: usize) {
        let Some(space) = server.replica.get(id) else { return self.remove(server, id).await };
        let kept = self.spaces.entry(id).or_default();
        if space.pending_fill().is_some() {
            kept.files = None;
        }
        let generation = kept.status.generation;
        let is_over = space.restart >= generation
            || space.placement.term > generation.term
            || Departure::of(&server.replica, &space, &kept.status).is_some();
        match (space.desired, kept.instance.is_some()) {
            (DesiredState::Running, runs) if is_over || !runs => {
                self.start(server, &space, number).await
            }
            (DesiredState::Stopped, true) => kept.end(server, id, ObservedState::Stopped).await,
            _ => {}
        }
    }

    async fn start(&mut self, server: &Server, space: &Doc<Space>, number: usize) {
        let (id, replica, keyring) = (space.id(), &server.replica, server.app.keys.keyring());
        let files = match space.pending_fill() {
            Some(Source::Snapshot(snapshot)) => Some(self.backups[&snapshot.id].clone()),
            Some(Source::Copy) => self.spaces[&space.awaited_original().unwrap()].files.clone(),
            None => self.spaces[&id].files.clone(),
        };
        if space.pending_fill().is_some() {
            let filled = replica.edit::<Space, _>(id, server.author(), |edit| {
                edit.set(Space::filled, edit.fill.placement);
                Ok(())
            });
            filled.await.unwrap();
        }
        let n = self.spaces[&id].status.generation.n + 1;
        let generation = Generation { term: space.placement.term, n };
        if let Some(Source::Snapshot(reference)) = space.pending_fill() {
            let mut all = self.spaces.values().flat_map(|one| &one.record.snapshots);
            let snapshot = all.find(|one| one.reference == *reference).unwrap();
            if !is_present(id, space, snapshot) {
                mark(server, space, generation, snapshot.into()).await;
            }
        }
        let kept = self.spaces.get_mut(&id).unwrap();
        let settled =
            parameters::settle(replica, space).await.map_err(|failure| failure.0).unwrap();
        let mut template = Template::clone(&replica.get(space.template).unwrap());
        // In the stored template, this expression would slow down each request for a port or a backup.
        template.environment.insert("KEY".to_owned(), PARAMETER.to_owned());
        let chosen = ResolvedTemplate::new(space.template, template);
        let filled = resolve(keyring, &settled, &chosen, generation).unwrap();
        let granted = grants(keyring, space, &filled);
        let values = granted.variables.values().chain(filled.environment.values());
        kept.files = Some(files.unwrap_or_default());
        if let Some(request) = space.volume_restores.get(VOLUME) {
            let set = kept.sets.keys().find(|set| request.id.starts_with(*set)).unwrap().clone();
            let record: AsideRecord =
                replica.record(AsideRecord::subject(id), replica.me()).unwrap();
            mark(server, space, generation, record.set_of(&set).unwrap().into()).await;
            kept.exchange(server, space, &set).await;
            let done = replica.edit::<Space, _>(id, server.author(), |edit| {
                edit.retain_keys(Space::volume_restores, |_| false);
                Ok(())
            });
            done.await.unwrap();
        }
        kept.instance = Some(Instance {
            variables: values.flat_map(|value| Marker::all_in(value)).collect(),
            network: Principal::of(space).key(),
            port: Marker(Kind::Port, number),
        });
        kept.status = SpaceStatus {
            state: ObservedState::Running,
            generation,
            agent: Some(KeyPair::generate().unwrap().public()),
            fits_guests: space.is_apart()
                && !granted.has_owners_variable
                && !parameters::are_given(&settled),
            audience: Audience {
                owner: Some(space.owner()),
                guests: guests::present(replica, &replica.get(id).unwrap()),
                earlier_shares: space.share_numbers.clone(),
                ..Audience::default()
            },
            ..SpaceStatus::default()
        };
        replica.publish_record(id, &kept.status).await.unwrap();
    }

    /// Backs up and removes a space, if it is known to be deleted.
    async fn remove(&mut self, server: &Server, id: Id<Space>) {
        let Some(space) = server.replica.deleted(id) else { return };
        let kept = self.spaces.entry(id).or_default();
        if kept.status.state == ObservedState::Gone {
            return;
        }
        kept.end(server, id, ObservedState::Gone).await;
        if kept.files.is_some() {
            kept.record.ended = kept.status.generation;
            let reference = SnapshotRef {
                repository: "last".to_owned(),
                id: Uuid::new_v4().simple().to_string(),
            };
            self.back_up(server, &space, reference, BackupReason::Deleted).await;
            self.spaces.entry(id).or_default().files = None;
        }
    }

    pub(super) async fn back_up(
        &mut self,
        server: &Server,
        space: &Doc<Space>,
        reference: SnapshotRef,
        reason: BackupReason,
    ) {
        let kept = self.spaces.get_mut(&space.id()).unwrap();
        self.backups.insert(reference.id.clone(), kept.files.clone().unwrap());
        kept.record.snapshots.push(Snapshot {
            reference,
            reason,
            space: space.id(),
            time: Timestamp::now(),
            generation: kept.status.generation,
            files_of: space.volumes_reset_at,
            roots: [("volumes/data".to_owned(), 1)].into(),
            files: 1,
            owner: Some(space.owner()),
            guests: guests::entitled(&server.replica, space.id(), space),
            ..Snapshot::default()
        });
        server
            .replica
            .publish_record(SpaceBackups::subject(space.id()), &kept.record)
            .await
            .unwrap();
    }
}

/// Marks a space that gets earlier files. A real home waits until the shares of excluded guests have ended. Here they rest.
async fn mark(server: &Server, space: &Doc<Space>, generation: Generation, files: Readers<'_>) {
    let (mut checked, excluded) =
        (space.numbered_shares(), files.excluded_guests(space.id(), space));
    checked.retain(|guest, _| !excluded.contains(guest));
    let marked = server.replica.edit(space.id(), server.author(), move |edit| {
        Space::mark_restore(edit, generation, &checked);
        Ok(())
    });
    marked.await.unwrap();
}

impl Kept {
    /// Exchanges the files of the volume with those of a set. A new set is empty.
    pub(super) async fn exchange(&mut self, server: &Server, space: &Doc<Space>, set: &str) {
        let (replica, id, files) = (&server.replica, space.id(), self.files.take().unwrap());
        self.files = Some(self.sets.insert(set.to_owned(), files).unwrap_or_default());
        let (volume, me) = (Volume::id_of(id, VOLUME), replica.me());
        let declared = replica.put(volume, server.author(), move |edit| {
            edit.set(Volume::name, VOLUME.to_owned());
            edit.set(Volume::space, id);
            edit.set(Volume::platform, "docker".to_owned());
            edit.set(Volume::server, Id::from_uuid(me.0));
            Ok(())
        });
        declared.await.unwrap();
        let archived = self.sets.keys().cloned().collect();
        let status = VolumeStatus { archived, ..VolumeStatus::default() };
        replica.publish_record(volume, &status).await.unwrap();
        let subject = AsideRecord::subject(id);
        let mut record: AsideRecord = replica.record(subject, me).unwrap_or_default();
        record.add(AsideSet {
            id: set.to_owned(),
            owner: Some(space.owner()),
            space: id,
            guests: guests::entitled(replica, id, space),
            disks: [set.to_owned()].into(),
            ..AsideSet::default()
        });
        replica.publish_record(subject, &record).await.unwrap();
    }

    async fn end(&mut self, server: &Server, id: Id<Space>, state: ObservedState) {
        (self.instance, self.status.state) = (None, state);
        server.replica.publish_record(id, &self.status).await.unwrap();
    }
}
