//! The copies that depend on a server which is drained or removed.

use std::collections::{BTreeMap, BTreeSet};

use knot_api::counted;
use knot_backups::{
    keepers::{self, Mode, keeper_of},
    volumes::{catalogue, lineage, newer_work},
};
use knot_core::{
    id::ServerId,
    model::Space,
    replica::{Doc, Replica},
};
use knot_facts::{
    backups::{
        Coverage, SecondCopy, Standing, archives_kept_on, due::Facts, has_other_keeper, kept_on,
        members::Member, only_holders, second_copy, standing,
    },
    image_stock::Held,
    servers::is_indirect,
};
use knot_records::SpaceBackups;
use serde::{Deserialize, Serialize};

use super::names::{full_name, members};
use crate::health::Vitals;

/// The spaces whose files or archives would lack a copy if a server stopped now, by their full names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Outstanding {
    /// Those whose home can copy them to another keeper.
    pub waiting: BTreeSet<String>,
    /// Those whose home is offline, or that no other server can keep.
    pub stuck: BTreeSet<String>,
    /// The spaces with [older backups](Loss::History) on the server. These stay there, so nothing waits for them.
    pub history: BTreeSet<String>,
}

impl Outstanding {
    /// Finds the copies on a server, the spaces that are not kept and still need it, and the archives that it keeps or has
    /// yet to back up.
    pub fn of(replica: &Replica, server: ServerId) -> Self {
        let (mut found, mode) = (Self::default(), keepers::mode(replica));
        if !matches!(mode, Mode::On | Mode::Store) {
            return found;
        }
        found.history = history(replica).remove(&server).unwrap_or_default();
        let mut spaces = kept_on(replica, server);
        if mode == Mode::On {
            let all = replica.list::<Space>().into_iter();
            spaces.extend(all.filter(|space| awaits_copy(replica, space, server)));
        }
        for space in spaces {
            let can_copy = is_online(replica, space.placement.server)
                && (mode == Mode::Store || has_other_keeper(replica, &space, server));
            let names = if can_copy { &mut found.waiting } else { &mut found.stuck };
            names.insert(full_name(replica, &space));
        }
        found.add_archives(replica, server, mode);
        found
    }

    fn add_archives(&mut self, replica: &Replica, server: ServerId, mode: Mode) {
        let (coverage, members) = (Coverage::read(replica), Member::all(replica));
        for space in replica.list::<Space>() {
            let own = Facts::read(&coverage, space.id(), server);
            let own = own.filter(|facts| facts.archives.is_some());
            let mut holders = Vec::from_iter(own.map(|facts| (server, facts)));
            if mode == Mode::On {
                holders.extend(archives_kept_on(&coverage, space.id(), server));
            }
            for (holder, facts) in holders {
                // The present home of the space can keep the archives of an earlier one.
                let accepts = |member: &Member| {
                    member.id != server && member.accepts(&facts.template, holder)
                };
                let can_copy = (holder == server || is_online(replica, holder))
                    && (mode == Mode::Store || members.iter().any(accepts));
                let names = if can_copy { &mut self.waiting } else { &mut self.stuck };
                let name = full_name(replica, &space);
                if !names.contains(&name) {
                    names.insert(format!("{name} (archived files)"));
                }
            }
        }
    }

    /// Returns whether the server can stop.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.stuck.is_empty()
    }
}

/// Returns whether a space lacks a good second copy, and a server has a part in getting one.
fn awaits_copy(replica: &Replica, space: &Doc<Space>, server: ServerId) -> bool {
    let Standing { copy, shortfall, .. } = standing(replica, space);
    if !shortfall.is_some_and(|one| one.is_owed) {
        return false;
    }
    let home = space.placement.server;
    if home == server || !Held::of(replica, space.id(), server).images.is_empty() {
        return true;
    }
    let SecondCopy::Only(why) = copy else { return false };
    let records = replica.all_records::<SpaceBackups>(SpaceBackups::subject(space.id()));
    records.iter().any(|(by, record)| *by == server || record.keeper == Some(server))
        // A space that has just moved may have left no record on its old home.
        || (why.is_pending() && is_online(replica, home))
}

/// The meaning of a server's removal for the files of a space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Loss {
    /// No server that answers has the files.
    Last,
    /// The home is removed, and the keeper has the files.
    Home,
    /// The keeper is removed, and the home has the files.
    Second,
    /// The server has archived files that no backup has.
    Archives,
    /// The server has older backups, or those of a deleted space. Their number follows the name of each space,
    /// and a warning if one has newer work.
    History,
}

/// The full names of the spaces that lose a copy with a server.
pub type Losses = BTreeMap<Loss, BTreeSet<String>>;

/// Returns what the removal of each server would give up. It visits every space.
pub fn losses(replica: &Replica) -> BTreeMap<ServerId, Losses> {
    let members = members(replica).into_iter().map(|(server, _)| server);
    let online: BTreeSet<_> = members.filter(|server| is_online(replica, *server)).collect();
    let if_online =
        |other: ServerId, loss: Loss| if online.contains(&other) { loss } else { Loss::Last };
    let (mut all, coverage) = (BTreeMap::<ServerId, Losses>::new(), Coverage::read(replica));
    for space in replica.list::<Space>() {
        let home = space.placement.server;
        let mut add = |server: ServerId, loss: Loss| {
            all.entry(server)
                .or_default()
                .entry(loss)
                .or_default()
                .insert(full_name(replica, &space));
        };
        if coverage.template(&space).is_ok() {
            for server in only_holders(replica, space.id()) {
                add(server, Loss::Archives);
            }
        }
        let keeper = match second_copy(replica, &space) {
            SecondCopy::Kept { keeper, .. } => {
                add(home, if_online(keeper, Loss::Home));
                Some(keeper)
            }
            // A keeper can still have a copy that does not count, for example because the keeper is away.
            SecondCopy::Only(_) => {
                add(home, Loss::Last);
                catalogue::latest(replica, space.id()).and_then(|one| keeper_of(&one.reference))
            }
            SecondCopy::NoFiles | SecondCopy::InStore(_) => None,
        };
        if let Some(keeper) = keeper.filter(|keeper| *keeper != home) {
            let is_restored = space.pending_fill().is_none();
            add(keeper, if is_restored { if_online(home, Loss::Second) } else { Loss::Last });
        }
    }
    for (server, spaces) in history(replica) {
        all.entry(server).or_default().insert(Loss::History, spaces);
    }
    all
}

/// Returns the [`Loss::History`] of each keeper.
fn history(replica: &Replica) -> BTreeMap<ServerId, BTreeSet<String>> {
    let mut all = BTreeMap::<ServerId, BTreeSet<String>>::new();
    for space in replica.list::<Space>().into_iter().chain(replica.all_deleted()) {
        let id = space.id();
        if lineage::last_id(replica, id) != id {
            continue;
        }
        let is_deleted = replica.tombstone(id).is_some();
        let newest = catalogue::latest(replica, id).filter(|_| !is_deleted);
        let mut counts = BTreeMap::<ServerId, usize>::new();
        for one in catalogue::of_space(replica, id) {
            let is_older = newest.as_ref().is_none_or(|newest| newest.reference != one.reference);
            let is_lost = is_older && !keepers::is_handed_over(replica, &one);
            if let Some(keeper) = keeper_of(&one.reference).filter(|_| is_lost) {
                *counts.entry(keeper).or_default() += 1;
            }
        }
        let state = if is_deleted { "deleted, " } else { "" };
        let unfetched = newer_work::pending(replica, &space);
        for (keeper, count) in counts {
            let has_work = unfetched.iter().any(|one| keeper_of(&one.reference) == Some(keeper));
            let work =
                if has_work { ", with newer work that its owner has yet to fetch" } else { "" };
            let (name, count) = (full_name(replica, &space), counted(count, "backup"));
            all.entry(keeper).or_default().insert(format!("{name} ({state}{count}{work})"));
        }
    }
    all
}

/// Returns whether a server is this one, or is reachable directly or through others.
pub fn is_online(replica: &Replica, server: ServerId) -> bool {
    server == replica.me() || Vitals::of(replica, server).is_some() || is_indirect(replica, server)
}
