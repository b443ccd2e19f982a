//! Describes the files of a deleted space, and gives them to the undeleted one.

use std::fmt;

use knot_backups::{
    keepers::keeper_of,
    volumes::{audience::is_private, catalogue, gaps},
};
use knot_core::{
    id::ServerId,
    model::{Fill, Placement, Reattach, Source, Space, Volume},
    replica::{Doc, Replica},
    schema::{Elements as _, FieldValue as _},
};
use knot_engine::Platform;
use knot_facts::{
    backups::{incomplete, members::document},
    last_files::{Home, LastFiles, lacks_last_backup, may_have_newer_files},
    servers::is_removed,
    volumes::engine_id,
};
use knot_records::Snapshot;
use knot_server_monitoring::health::{keepers::leaving::is_online, minute};

use super::{fields::set, undelete::Plan};
use crate::spaces::place;

/// The [`LastFiles`] of a space, as users are told of them.
#[derive(Debug)]
pub(crate) enum Files {
    Backup(Box<Snapshot>),
    /// The volumes on the engine of its home.
    Volumes {
        volumes: Vec<Doc<Volume>>,
        home: Home,
        absence: Option<Absence>,
    },
    None,
}

/// A home that does not answer, although no other server can use its volumes.
#[derive(Debug)]
pub(crate) struct Absence {
    name: String,
    /// The backup with which the space would continue on another server.
    backup: Option<Box<Snapshot>>,
}

impl Absence {
    fn of(
        replica: &Replica,
        space: &Space,
        volumes: &[Doc<Volume>],
        backup: Option<Snapshot>,
    ) -> Option<Self> {
        let home = space.placement.server;
        let is_shared = |volume: &Doc<Volume>| {
            volume.platform.parse::<Platform>().is_ok_and(|on| on.is_shared())
        };
        if is_online(replica, home) || volumes.iter().any(is_shared) {
            return None;
        }
        Some(Self { name: replica.get(document(home))?.name.clone(), backup: backup.map(Box::new) })
    }
}

impl fmt::Display for Absence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let backup = self.backup.as_deref().map_or_else(|| "none".to_owned(), describe);
        write!(f, "only if {} answers again; otherwise {backup}", self.name)
    }
}

impl Files {
    pub(crate) fn of(replica: &Replica, space: &Doc<Space>) -> Self {
        match LastFiles::of(replica, space, |server| is_online(replica, server)) {
            LastFiles::Backup(snapshot) => Self::Backup(Box::new(snapshot)),
            LastFiles::Volumes { volumes, home, backup } => {
                let absence = Absence::of(replica, space, &volumes, backup);
                Self::Volumes { volumes, home, absence }
            }
            LastFiles::None => Self::None,
        }
    }

    pub(super) fn add_to(self, replica: &Replica, plan: &mut Plan<Space>) {
        plan.notes.push(format!("The space is stopped. Files: {self}."));
        match self {
            Self::Backup(snapshot) => {
                let all = catalogue::of_space(replica, snapshot.space);
                let lacks_last = lacks_last_backup(replica, &plan.old);
                if lacks_last {
                    let note = "No backup followed its last use, so later changes are missing.";
                    plan.notes.push(note.to_owned());
                }
                if !snapshot.is_complete() {
                    let effect = incomplete::effect_on(&plan.document().name, &snapshot, &all);
                    plan.notes.push(format!("The backup is incomplete: {effect}."));
                }
                if is_private(replica, &plan.old, &snapshot) {
                    let note = "The backup can have files that a former owner has deleted.";
                    plan.notes.push(note.to_owned());
                }
                restore(replica, plan, Source::Snapshot(snapshot.reference.clone()));
                // Like a restore, an outdated backup brings deleted files back.
                if lacks_last || gaps::passed_over(&snapshot, &all, &plan.old.name).is_some() {
                    let term = plan.document().placement.term;
                    set(&mut plan.fields, Space::restore_term, term);
                }
                plan.backup = Some(snapshot);
            }
            Self::Volumes { volumes, .. } => {
                volumes.iter().for_each(|volume| reattach(plan, volume));
                let mut removed = replica.all_deleted::<Volume>();
                removed.retain(|one| {
                    one.id() == Volume::id_of(plan.old.id(), &one.name) && !one.cache
                });
                plan.notes.extend(
                    removed.iter().map(|one| {
                        format!("The volume {} was removed, and starts empty.", one.name)
                    }),
                );
            }
            Self::None => {
                if let Some(heir) = heir(replica, &plan.old, None) {
                    set(&mut plan.fields, Space::placement, plan.old.next_placement(heir));
                }
            }
        }
    }
}

impl fmt::Display for Files {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Backup(snapshot) => f.write_str(&describe(snapshot)),
            Self::Volumes { home, absence, .. } => {
                f.write_str(match home {
                    Home::None => "volumes",
                    Home::Retained => "volumes and the home directory",
                    Home::Removed => "volumes, without the home directory",
                })?;
                absence.as_ref().map_or(Ok(()), |absence| write!(f, ", but {absence}"))
            }
            Self::None => f.write_str("none"),
        }
    }
}

fn describe(backup: &Snapshot) -> String {
    let state = if backup.is_intact() { "" } else { "incomplete " };
    format!("{state}backup of {}", minute(backup.time))
}

/// Gives the undeleted space the files of a backup. If its home may have newer ones, that is a
/// [recovery](Space::recover_volumes) on the same server. If the home was removed, it is one on another server.
fn restore(replica: &Replica, plan: &mut Plan<Space>, source: Source) {
    let (old, fields) = (&plan.old, &mut plan.fields);
    let mut fill = Fill { placement: old.placement, source };
    let heir = heir(replica, old, Some(&fill.source));
    if heir.is_some() || may_have_newer_files(replica, old) {
        fill.placement = old.next_placement(heir.unwrap_or(old.placement.server));
        set(fields, Space::placement, fill.placement);
        for key in [Placement::default(), fill.placement] {
            fields.insert(Space::recoveries.key_of(&key.to_string()), fill.to_scalar());
        }
    }
    set(fields, Space::volumes_reset_at, fill.placement);
    set(fields, Space::fill, fill);
}

/// Returns the server that takes the place of a space's home, if that was removed. The keeper of its backup comes first.
fn heir(replica: &Replica, space: &Space, files: Option<&Source>) -> Option<ServerId> {
    let template =
        replica.get(space.template).filter(|_| is_removed(replica, space.placement.server))?;
    let keeper = match files {
        Some(Source::Snapshot(snapshot)) => keeper_of(snapshot),
        _ => None,
    };
    let drawbacks = |one: &ServerId| (!is_online(replica, *one), Some(*one) != keeper, *one);
    place::candidates(replica, &template).into_iter().min_by_key(drawbacks)
}

/// Adds the document of a volume under the new space's id. The volume's server deletes the old one.
fn reattach(plan: &mut Plan<Space>, volume: &Doc<Volume>) {
    let engine = engine_id(volume.id(), volume, Some(&plan.old));
    let mut fields = volume.fields().clone();
    set(&mut fields, Volume::space, plan.id);
    set(&mut fields, Volume::engine, None);
    set(
        &mut fields,
        Volume::reattach,
        Some(Reattach { engine, volumes_reset_at: Placement::default() }),
    );
    let id = Volume::id_of(plan.id, &volume.name);
    plan.fields.insert(Space::given_volumes.key_of(&id), true.to_scalar());
    plan.parts.push((id.into(), fields));
}
