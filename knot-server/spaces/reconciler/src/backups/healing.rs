//! Gives each space of this server a keeper, and replaces keepers that fail.
//!
//! This only records the choice, and that the archives whose backup is on a draining keeper need another one. `due` then
//! finds that the keeper lacks a copy. If the cluster has a store, the keeper holds only the space's images.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use knot_backups::keepers::{self, keeper_of};
use knot_core::{
    id::{Id, ServerId},
    model::{
        BackupSettings, KeeperSettings, ObservedState, Server, SnapshotRef, Space, Template, Volume,
    },
    replica::{Changed, Doc},
    schema::Entity as _,
};
use knot_facts::{
    backups::{
        Retries,
        coverage::Coverage,
        due::{Facts, Need},
        members::{Member, document, share_engine},
        sets_kept_on,
    },
    failure::Failure,
    placement::roll_call,
    servers::is_stalled_keeper,
};
use knot_records::{AsideRecord, SpaceBackups};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{
    archives,
    choice::{Candidate, Contact, choose, choose_or_home},
    record::{self, Event},
    room,
};
use crate::context::Context;

/// How often the other servers are compared with their last state.
const TICK: Duration = Duration::from_secs(2);

/// Since when this server has had no link to each of the others.
#[derive(Default)]
struct Absences(Mutex<BTreeMap<ServerId, Instant>>);

/// A member, as this server sees it.
#[derive(PartialEq, Eq)]
struct Peer {
    member: Member,
    contact: Contact,
    shares_engine: bool,
    shares_zone: bool,
}

/// Follows the spaces and the other servers. Never returns.
pub(super) async fn run(context: &Context) {
    let replica = &context.replica;
    loop {
        // Without keepers, the changes of spaces cost nothing.
        let mut settings = replica.watch_where(is_setting);
        while !keepers::are_on(replica) {
            settings.next().await;
        }
        drop(settings);
        follow(context).await;
    }
}

/// Returns whether a change can affect the keepers of all spaces.
pub(super) fn is_setting(changed: Changed) -> bool {
    let kinds = [KeeperSettings::KIND, BackupSettings::KIND, Server::KIND, Template::KIND];
    matches!(changed, Changed::Document(doc) if kinds.contains(&doc.kind))
}

/// Returns when the cluster no longer uses keepers.
async fn follow(context: &Context) {
    let replica = &context.replica;
    let changes = replica.watch_where(|changed| {
        let kinds =
            [Space::KIND, SpaceBackups::KIND, Retries::KIND, AsideRecord::KIND, Volume::KIND];
        is_setting(changed) || kinds.contains(&changed.subject().kind)
    });
    let mut changes = changes.ignoring(&Space::REMARKS);
    let (mut known, mut spaces) = (None, BTreeSet::<Id<Space>>::new());
    // The result of a roll call just before this pass. Without one, no space gets another keeper.
    let mut silent = None::<Vec<ServerId>>;
    loop {
        for changed in Vec::from_iter(std::iter::from_fn(|| changes.try_next())) {
            if is_setting(changed) {
                known = None;
            } else {
                spaces.extend(archives::affected_by(replica, changed.subject()));
            }
        }
        let peers = peers(context, silent.as_deref().unwrap_or_default());
        let (coverage, mut must_ask) = (Coverage::read(replica), false);
        if !keepers::are_on(replica) {
            return;
        }
        if known.as_ref() != Some(&peers) {
            spaces.extend(replica.list::<Space>().iter().map(Doc::id));
        }
        for space in std::mem::take(&mut spaces) {
            let Some(facts) = Facts::read(&coverage, space, context.me) else { continue };
            if !context.freshness.of(space).may_act() {
                spaces.insert(space);
            } else if silent.is_none() && keeper_for(context, &facts, &peers) != facts.record.keeper
            {
                spaces.insert(space);
                must_ask = true;
            } else if let Err(Failure(why)) = assign(context, &facts, &peers).await {
                tracing::debug!(%space, why, "recording the keeper of a space failed");
                spaces.insert(space);
            }
        }
        known = Some(peers);
        silent = if must_ask {
            Some(silent_peers(context).await)
        } else {
            sleep(TICK).await;
            None
        };
    }
}

/// Asks the linked servers, and returns those that do not answer.
async fn silent_peers(context: &Context) -> Vec<ServerId> {
    roll_call::silent(&context.net, context.me, &context.net.links().linked()).await
}

/// Chooses the keeper of one space at once, and returns the facts with that choice.
pub(super) async fn refresh(context: &Context, facts: &Facts) -> Result<Facts, Failure> {
    let silent = silent_peers(context).await;
    let current = Facts::read(&Coverage::read(&context.replica), facts.id, context.me);
    if let Some(current) = current {
        assign(context, &current, &peers(context, &silent)).await?;
    }
    let mut facts = facts.clone();
    facts.record = record::read(context, facts.id);
    Ok(facts)
}

/// Returns the other members. The links to the `silent` and the stalled ones count as interrupted.
fn peers(context: &Context, silent: &[ServerId]) -> Vec<Peer> {
    let Context { replica, me, .. } = context;
    let (own, shared) = (replica.get(document(*me)), replica.shared(Absences::default));
    let mut absences = shared.0.lock();
    let before = std::mem::take(&mut *absences);
    let mut peers = Vec::new();
    for member in Member::all(replica).into_iter().filter(|member| member.id != *me) {
        let mut contact = Contact::Linked;
        if !context.net.links().is_linked(member.id)
            || silent.contains(&member.id)
            || is_stalled_keeper(replica, member.id)
        {
            let since = before.get(&member.id).copied().unwrap_or_else(Instant::now);
            absences.insert(member.id, since);
            contact = Contact::after(since.elapsed());
        }
        let shares_engine = share_engine(replica, *me, member.id);
        let shares_zone = own.as_ref().is_some_and(|own| own.zone == member.zone);
        peers.push(Peer { member, contact, shares_engine, shares_zone });
    }
    peers
}

/// Returns the backups of this server's archives that lie on draining keepers, unless their repetition is due.
fn leaving(context: &Context, facts: &Facts, peers: &[Peer]) -> BTreeSet<SnapshotRef> {
    let is_open = facts.status.state != ObservedState::Gone;
    let draining = peers.iter().filter(|peer| is_open && peer.member.is_draining);
    let sets = draining.flat_map(|peer| sets_kept_on(&context.replica, facts.id, peer.member.id));
    let own = sets.filter(|one| one.server == context.me && !one.set.is_due());
    own.filter_map(|one| one.set.saved).collect()
}

/// Returns what a space needs from its keeper. An earlier home needs one again if its archives must leave theirs.
fn need(context: &Context, facts: &Facts, peers: &[Peer]) -> Option<Need> {
    facts.need().or_else(|| leaving(context, facts, peers).first().map(|_| Need::Updates))
}

/// Returns the keeper that a space should have. One that needs none keeps the present one.
fn keeper_for(context: &Context, facts: &Facts, peers: &[Peer]) -> Option<ServerId> {
    let Facts { id: space, record: before, template, .. } = facts;
    let Some(need) = need(context, facts, peers) else { return before.keeper };
    let allowed = peers.iter().filter(|Peer { member, .. }| {
        !template.keepers_disabled && !member.is_retiring && member.is_allowed(template, context.me)
    });
    let holders = Vec::from_iter(before.snapshots.iter().map(|one| keeper_of(&one.reference)));
    let candidates = Vec::from_iter(allowed.map(|peer| Candidate {
        server: peer.member.id,
        contact: peer.contact,
        is_full: peer.member.is_full,
        is_draining: peer.member.is_draining,
        failed: before.failed_keepers.iter().position(|failed| *failed == peer.member.id),
        shares_engine: peer.shares_engine,
        shares_zone: peer.shares_zone,
        can_run: peer.member.can_run(template),
        has_copy: holders.contains(&Some(peer.member.id)),
        lacks_room: room::is_lacking(&context.replica, facts, peer.member.id),
    }));
    // The archives of an earlier home gain nothing from a backup on the same disk.
    match facts.space.placement.server == context.me {
        true => Some(choose_or_home(space.uuid(), context.me, before.keeper, need, candidates)),
        false => choose(space.uuid(), before.keeper, need, candidates),
    }
}

async fn assign(context: &Context, facts: &Facts, peers: &[Peer]) -> Result<(), Failure> {
    if need(context, facts, peers).is_none() {
        return Ok(());
    }
    let Facts { id: space, record: before, .. } = facts;
    let keeper = keeper_for(context, facts, peers);
    let away = away(before, keeper, peers);
    if keeper != before.keeper {
        tracing::info!(%space, ?keeper, "keeper chosen");
    }
    if (keeper, &away) != (before.keeper, &before.away_keepers) {
        record::write(context, *space, Event::KeeperChosen { keeper, away }).await?;
    }
    // Only with another keeper, or the archives would go to the same one again and again.
    let mut backups = leaving(context, facts, peers);
    backups.retain(|old| keeper.is_some() && keeper_of(old) != keeper);
    if backups.is_empty() {
        return Ok(());
    }
    record::write(context, *space, Event::Leaving(backups)).await
}

/// Returns the present and earlier keepers of a space that do not answer.
fn away(record: &SpaceBackups, keeper: Option<ServerId>, peers: &[Peer]) -> BTreeSet<ServerId> {
    let is_away = |id: &ServerId| match peers.iter().find(|peer| peer.member.id == *id) {
        None | Some(Peer { contact: Contact::Linked, .. }) => false,
        // This server may have restarted during the absence.
        Some(Peer { contact: Contact::Interrupted, .. }) => record.away_keepers.contains(id),
        Some(_) => true,
    };
    let holders = record.snapshots.iter().filter_map(|one| keeper_of(&one.reference));
    holders.chain(keeper).filter(is_away).collect()
}
