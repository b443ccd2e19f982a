//! Failure schedules for deletion and revocation, which must both be permanent.

use knot_core::{
    id::Author,
    record::Tombstone,
    replica::Incomplete,
    sim::{Action, Simulation},
    sync::{Message, Updates},
};

use crate::schedules::fixture::{
    DAY, SECOND, Thing, assert_deleted_everywhere, check_everywhere, id, perform, set_name,
    set_note, simulation,
};

#[test]
fn old_backup_after_delete() {
    let mut sim = simulation(3);
    perform(&mut sim, 0, set_name(1, "it"));
    sim.settle().unwrap();
    let backup = sim.backup(0).unwrap();
    perform(&mut sim, 1, Action::delete(id(1)));
    sim.settle().unwrap();
    sim.partition(&[&[0], &[1, 2]]);
    sim.restore(0, backup).unwrap();
    // The document is live on the restored server until it reaches the others.
    perform(&mut sim, 0, set_name(1, "again"));
    sim.settle().unwrap();
    assert_deleted_everywhere(&sim, 1);
}

#[test]
fn joiner_mid_delete() {
    let mut sim = simulation(3);
    sim.partition(&[&[0, 1]]);
    perform(&mut sim, 1, set_name(1, "it"));
    sim.run(SECOND).unwrap();
    // Server 2 joins through server 1, and is cut off.
    sim.partition(&[&[1, 2]]);
    sim.run(3 * SECOND).unwrap();
    assert!(sim.replica(2).unwrap().get(id(1)).is_some());
    sim.partition(&[&[0, 1]]);
    sim.run(SECOND).unwrap();
    perform(&mut sim, 0, Action::delete(id(1)));
    perform(&mut sim, 2, set_note(1, "topic", "mine"));
    // Server 2 returns through server 0.
    sim.partition(&[&[0, 2]]);
    sim.run(5 * SECOND).unwrap();
    assert!(sim.replica(2).unwrap().get(id(1)).is_none());
    sim.settle().unwrap();
    assert_deleted_everywhere(&sim, 1);
}

#[test]
fn delete_against_start() {
    let mut sim = simulation(2);
    perform(&mut sim, 0, set_name(1, "it"));
    sim.settle().unwrap();
    sim.partition(&[&[0], &[1]]);
    perform(&mut sim, 0, Action::delete(id(1)));
    perform(&mut sim, 1, set_name(1, "one"));
    perform(&mut sim, 1, set_name(1, "two"));
    perform(
        &mut sim,
        1,
        Action::edit(id(1), |thing| {
            thing.set(Thing::running, true);
            Ok(())
        }),
    );
    sim.settle().unwrap();
    assert_deleted_everywhere(&sim, 1);
}

#[test]
fn revoke_against_relabel() {
    let label = |label: &'static str| {
        Action::put(id(1), move |thing| {
            thing.put(Thing::keys, &"key".to_owned(), label.to_owned());
            Ok(())
        })
    };
    let revoke = || {
        Action::edit(id(1), |thing| {
            thing.remove_entry(Thing::keys, &"key".to_owned());
            Ok(())
        })
    };
    let mut sim = simulation(2);
    perform(&mut sim, 0, label("laptop"));
    sim.settle().unwrap();
    sim.partition(&[&[0], &[1]]);
    perform(&mut sim, 0, revoke());
    perform(&mut sim, 1, label("old laptop"));
    sim.settle().unwrap();
    check_everywhere(&sim, |thing| assert!(thing.keys.is_empty()));
    // The conflict remains in the history. A second revocation must win against a concurrent
    // relabel as well.
    sim.partition(&[&[0], &[1]]);
    perform(&mut sim, 0, revoke());
    perform(&mut sim, 1, label("older laptop"));
    sim.settle().unwrap();
    check_everywhere(&sim, |thing| assert!(thing.keys.is_empty()));
}

/// Returns the name and the notes in each server's last state of a deleted document.
fn last_states(sim: &Simulation, n: u64) -> Vec<Option<(String, usize)>> {
    let of_server = |at| sim.replica(at).unwrap().last_state(id(n)).unwrap();
    (0..sim.len()).map(|at| of_server(at).map(|one| (one.name.clone(), one.notes.len()))).collect()
}

#[test]
fn a_server_that_was_away_gets_the_last_state_of_deleted_documents() {
    let mut sim = simulation(2);
    perform(&mut sim, 0, set_name(1, "plain"));
    sim.settle().unwrap();
    sim.crash(1);
    for n in [1, 2] {
        perform(&mut sim, 0, set_name(n, "renamed"));
        perform(&mut sim, 0, Action::delete(id(n)));
    }
    sim.settle().unwrap();
    for n in [1, 2] {
        assert_eq!(last_states(&sim, n), vec![Some(("renamed".to_owned(), 0)); 2]);
    }
}

#[test]
fn edits_and_deletions_on_both_sides_merge() {
    let mut sim = simulation(3);
    perform(&mut sim, 0, set_name(1, "it"));
    sim.settle().unwrap();
    sim.partition(&[]);
    for at in 0..3 {
        perform(&mut sim, at, set_note(1, &at.to_string(), "mine"));
    }
    for at in 0..2 {
        perform(&mut sim, at, Action::delete(id(1)));
        sim.run(SECOND).unwrap();
    }
    let first = sim.replica(0).unwrap().tombstone(id(1));
    sim.settle().unwrap();
    assert_eq!(last_states(&sim, 1), vec![Some(("it".to_owned(), 3)); 3]);
    assert!((0..3).all(|at| sim.replica(at).unwrap().tombstone(id(1)) == first));
}

#[test]
fn a_state_before_the_deletion_is_never_the_last_one() {
    let mut sim = simulation(3);
    perform(&mut sim, 0, set_name(1, "before"));
    sim.settle().unwrap();
    sim.partition(&[]);
    perform(&mut sim, 0, set_name(1, "after"));
    perform(&mut sim, 0, Action::delete(id(1)));
    // A server of an earlier release forwards the tombstone and the records, but no changes.
    let delta = sim.replica(0).unwrap().cut().since(&Default::default());
    let (tombstones, records) = (delta.tombstones, delta.records);
    sim.inject(1, 2, Message::Updates(Updates { tombstones, records, ..Updates::default() }));
    sim.run(SECOND).unwrap();
    assert_eq!(sim.replica(2).unwrap().last_state(id(1)).unwrap_err(), Incomplete::MissingChanges);
    sim.settle().unwrap();
    assert_eq!(last_states(&sim, 1), vec![Some(("after".to_owned(), 0)); 3]);
}

#[test]
fn the_content_below_a_tombstone_of_an_earlier_release_replicates() {
    let mut sim = simulation(2);
    perform(&mut sim, 0, set_name(1, "before"));
    sim.settle().unwrap();
    sim.partition(&[]);
    perform(&mut sim, 0, set_name(1, "after"));
    let deleted_by = Author::User(uuid::Uuid::nil());
    let tombstones =
        vec![Tombstone { doc: id(1).into(), deleted_by, deleted_at: Default::default() }];
    let deletion = Message::Updates(Updates { tombstones, ..Updates::default() });
    sim.inject(1, 0, deletion.clone());
    sim.inject(0, 1, deletion);
    sim.run(SECOND).unwrap();
    sim.settle().unwrap();
    assert_eq!(last_states(&sim, 1), vec![Some(("after".to_owned(), 0)); 2]);
}

#[test]
fn only_time_purges_deleted_content_and_no_peer_returns_it() {
    let mut sim = simulation(2);
    perform(&mut sim, 0, set_name(1, "it"));
    sim.settle().unwrap();
    sim.crash(1);
    perform(&mut sim, 0, Action::delete(id(1)));
    sim.set_clock(0, 40 * 86_400_000);
    sim.run(75 * SECOND).unwrap();
    sim.set_clock(0, 0);
    assert!(sim.replica(0).unwrap().deleted(id(1)).is_some());

    sim.advance(10 * DAY);
    sim.settle().unwrap();
    sim.advance(21 * DAY);
    sim.run(75 * SECOND).unwrap();
    sim.break_link(0, 1);
    sim.run(5 * SECOND).unwrap();
    let has_content = |at| sim.replica(at).unwrap().deleted(id(1)).is_some();
    assert_eq!([0, 1].map(has_content), [false, true]);
}
