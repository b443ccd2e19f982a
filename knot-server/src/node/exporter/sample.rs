//! Sets the metrics that describe a current state, right before a scrape.

use std::{path::Path, time::Duration};

use knot_backups::keepers;
use knot_core::{
    id::ServerId,
    replica::{Replica, Statistics},
};
use knot_engine::Capacity;
use knot_facts::{
    backups::{SecondCopy, standing},
    indexes::Among,
    tally::Tally,
};
use knot_server_monitoring::{
    health::{BackupHealth, Check, Contact, Overview, ServerOverview, keepers::drills},
    metrics::METRICS,
};
use knot_server_operations::data::rebuild::FILES;

use super::Unconfirmed;
use crate::node::Node;

pub(super) fn all(node: &Node, unconfirmed: &Unconfirmed) {
    let (overview, statistics) = (node.overview(), node.replica.statistics());
    server(node);
    data(&statistics);
    peers(node, &overview, &statistics, unconfirmed);
    spare_memory(&overview);
    copies(&node.replica);
    if let Some(health) = &overview.backups {
        backups(health);
    }
    if let Some(this) = overview.servers.iter().find(|server| server.contact == Contact::This) {
        spaces(node, this);
    }
}

fn server(node: &Node) {
    let (readiness, agents) = (node.health.readiness(), node.net.agents());
    METRICS.build_info.set([env!("CARGO_PKG_VERSION")], 1);
    METRICS.ready.set([], readiness.is_ready());
    for check in Check::ALL {
        METRICS.check_ok.set([check.name()], !readiness.faults.contains_key(&check));
    }
    METRICS.agents_linked.set([], agents.spaces().len() as f64);
    METRICS.agents_with_one_link.set([], agents.linked_only_here().len() as f64);
    METRICS.relayed_streams.set([], agents.relayed() as f64);
    // These would be missing until the first connection.
    METRICS.terminals.add([], 0.0);
    METRICS.ssh_connections.add([], 0.0);
}

/// Measures the data directory. This blocks while its disk hangs.
pub(super) fn files(dir: &Path) {
    if let Some(disk) = Capacity::of(dir) {
        METRICS.disk_free_bytes.set([], disk.free as f64);
        METRICS.disk_size_bytes.set([], disk.size() as f64);
        METRICS.disk_inodes.set(["free"], disk.inodes.free as f64);
        METRICS.disk_inodes.set(["total"], disk.inodes.total as f64);
    }
    for (gauge, file) in [&METRICS.store_bytes, &METRICS.store_wal_bytes].into_iter().zip(FILES) {
        gauge.set([], dir.join(file).metadata().map_or(0, |file| file.len()) as f64);
    }
}

fn data(statistics: &Statistics) {
    METRICS.documents.clear();
    for (kind, count) in &statistics.documents {
        METRICS.documents.set([kind.as_str()], *count as f64);
    }
    METRICS.tombstones.set([], statistics.tombstones as f64);
    METRICS.unapplied_documents.set([], statistics.unapplied as f64);
    METRICS.replica_queue_length.set([], statistics.queued as f64);
}

fn peers(node: &Node, overview: &Overview, statistics: &Statistics, unconfirmed: &Unconfirmed) {
    METRICS.peer_linked.clear();
    METRICS.peer_lag_seconds.clear();
    METRICS.peer_round_trip_seconds.clear();
    METRICS.peer_clock_difference_seconds.clear();
    let statuses = node.net.links().watch().borrow().clone();
    for server in &overview.servers {
        let (id, peer) = (ServerId(server.id.uuid()), [server.name.as_str()]);
        let Some(status) = statuses.get(&id) else { continue };
        let lag = unconfirmed.get(&id).map(|(_, since)| since.elapsed()).unwrap_or_default();
        METRICS.peer_linked.set(peer, status.linked);
        METRICS.peer_lag_seconds.set(peer, lag.as_secs_f64());
        METRICS.peer_missed_updates.set(peer, statistics.missed.get(&id).copied().unwrap_or(0));
        METRICS.sync_differences.set(peer, statistics.pulled.get(&id).copied().unwrap_or(0));
        if let Some(link) = node.net.links().statistics(id) {
            METRICS.peer_clock_difference_seconds.set(peer, status.ahead as f64 / 1e3);
            METRICS.peer_round_trip_seconds.set(peer, link.round_trip.as_secs_f64());
            METRICS.peer_sent_bytes.set(peer, link.sent);
        }
    }
}

fn spaces(node: &Node, this: &ServerOverview) {
    let (replica, me) = (&node.replica, node.replica.me());
    METRICS.spaces.clear();
    Tally::read(replica, |tally| {
        for (class, count) in tally.classes().filter(|(class, _)| class.home == me) {
            METRICS.spaces.add([class.state.as_str(), &class.driver], count as f64);
        }
    });
    METRICS.engine_up.clear();
    this.status.platforms.iter().for_each(|platform| METRICS.engine_up.set([platform], 1));
    this.without_engine.keys().for_each(|platform| METRICS.engine_up.set([platform], 0));
    METRICS.stale_spaces.set([], this.status.stale_spaces.len() as f64);
    METRICS.orphan_volumes.set([], this.status.orphan_volumes.len() as f64);
    METRICS.memory_capacity_bytes.set([], this.status.memory as f64);
    METRICS.memory_reserved_bytes.set([], this.reserved as f64);
}

fn copies(replica: &Replica) {
    let (mut problem, mut expected, mut flawed) = (0_u32, 0_u32, 0_u32);
    let (mut late, mut timely) = (Duration::ZERO, Duration::ZERO);
    for space in Among::Home(replica.me()).list(replica) {
        let standing = standing(replica, &space);
        let is_problem = standing.shortfall.as_ref().is_some_and(|one| one.is_problem);
        match standing.copy {
            SecondCopy::Only(_) if is_problem => problem += 1,
            SecondCopy::Only(_) => expected += 1,
            SecondCopy::Kept { .. } if is_problem => flawed += 1,
            _ => {}
        }
        let oldest = if is_problem { &mut late } else { &mut timely };
        *oldest = standing.unsaved_age(replica.now()).unwrap_or_default().max(*oldest);
    }
    METRICS.unsaved_age_seconds.set(["problem"], late.as_secs_f64());
    METRICS.unsaved_age_seconds.set(["expected"], timely.as_secs_f64());
    METRICS.spaces_with_one_copy.set(["problem"], problem);
    METRICS.spaces_with_one_copy.set(["expected"], expected);
    METRICS.spaces_with_flawed_copy.set([], flawed);
    let status = keepers::status(replica, replica.me()).unwrap_or_default();
    METRICS.kept_bytes.set([], status.bytes as f64);
    METRICS.keeper_drill_ok.set([], drills::is_healthy(replica));
}

fn spare_memory(overview: &Overview) {
    let without = |server: &ServerOverview| overview.spare_memory(|other| other.id == server.id);
    let server = overview.servers.iter().filter_map(without).min();
    let zone = overview.zones().iter().filter_map(|zone| zone.spare).min();
    METRICS.spare_memory_bytes.clear();
    for (without, spare) in [("server", server), ("zone", zone)] {
        if let Some(spare) = spare {
            METRICS.spare_memory_bytes.set([without], spare as f64);
        }
    }
}

fn backups(health: &BackupHealth) {
    METRICS.backup_age_seconds.set(["log"], health.age(health.cut).as_secs_f64());
    METRICS.backup_age_seconds.set(["base"], health.age(health.base).as_secs_f64());
    METRICS.backup_goal_seconds.set(["rto"], health.rto_goal.as_secs_f64());
    METRICS.backup_goal_seconds.set(["rpo"], health.rpo_goal.as_secs_f64());
    METRICS.backup_overdue_spaces.set([], health.spaces.len() as f64);
    METRICS.drill_age_seconds.set([], health.drill_age().as_secs_f64());
    match health.has_drills() {
        true => METRICS.drill_ok.set([], health.proof().is_some()),
        false => METRICS.drill_ok.clear(),
    }
    METRICS.drill_seconds.clear();
    if let Some(proof) = health.proof() {
        METRICS.drill_seconds.set(["rto"], proof.rto.as_secs_f64());
        METRICS.drill_seconds.set(["rpo"], proof.rpo.as_secs_f64());
    }
}
