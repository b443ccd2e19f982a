//! An edit that is confirmed to be on n servers survives the loss of any n - 1 of them.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing)]

use std::time::Duration;

use knot_core::{
    doc::LayerPolicy,
    entity,
    id::{Author, Id},
    model::Server,
    schema::Schema,
    sim::{Action, Backup, Delivery, Fault, Network, Outcome, RequestId, Simulation},
};
use proptest::prelude::*;
use uuid::Uuid;

entity! {
    /// A document that must not be lost.
    pub struct Deed("deed", 1) {
        /// Content.
        text: Field<String>,
        /// Names of those who signed it.
        signed: Set<String>,
    }
}

const SECOND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);

fn id(n: u64) -> Id<Deed> {
    Id::from_uuid(Uuid::from_u128(n.into()))
}

fn simulation(servers: usize) -> Simulation {
    let schema = Schema::new().with::<Deed>().with::<Server>();
    Simulation::new(11, servers, schema, Network::default()).unwrap()
}

/// Returns a simulation whose servers are already linked.
fn linked(servers: usize) -> Simulation {
    let mut sim = simulation(servers);
    sim.run(SECOND).unwrap();
    sim
}

fn write(n: u64, text: &str) -> Action {
    let text = text.to_owned();
    Action::put(id(n), move |deed| {
        deed.set(Deed::text, text);
        Ok(())
    })
}

fn sign(by: &str) -> Action {
    let by = by.to_owned();
    Action::put(id(1), move |deed| {
        deed.insert(Deed::signed, &by);
        Ok(())
    })
}

fn outcome(sim: &mut Simulation, request: RequestId) -> Outcome {
    for _ in 0..10_000 {
        if sim.outcome(request) != Outcome::Waiting {
            break;
        }
        sim.run(Duration::from_millis(1)).unwrap();
    }
    sim.outcome(request)
}

fn is_only_local(outcome: &Outcome, what: &str) -> bool {
    matches!(outcome, Outcome::Failed(reason) if reason.starts_with("committed") && reason.contains(what))
}

fn read(sim: &Simulation, at: usize, n: u64) -> Option<String> {
    Some(sim.replica(at)?.get(id(n))?.text.clone())
}

#[test]
fn concurrent_edits_share_their_requests_for_confirmation() {
    let mut sim = linked(2);
    let requests: Vec<_> = (0..50).map(|n| sim.ask_durable(0, write(n, "a"), 2, TIMEOUT)).collect();
    for request in requests {
        assert_eq!(outcome(&mut sim, request), Outcome::Done);
    }
    let sent = sim.traffic().messages("AckRequest");
    assert!(sent < 25, "{sent} requests");
}

#[test]
fn durability_is_confirmed_after_the_others_have_committed() {
    let mut sim = linked(3);
    let request = sim.ask_durable(0, write(1, "a"), 3, TIMEOUT);
    assert_eq!(outcome(&mut sim, request), Outcome::Done);
    for at in 0..3 {
        assert_eq!(read(&sim, at, 1).as_deref(), Some("a"));
    }
    assert!(sim.now() < SECOND * 2, "one round trip must be enough, without a repeated request");
}

#[test]
fn a_deletion_is_durable_once_its_tombstone_is() {
    let mut sim = linked(2);
    let request = sim.ask_durable(0, write(1, "a"), 2, TIMEOUT);
    assert_eq!(outcome(&mut sim, request), Outcome::Done);
    sim.fill_disk(1);
    let request = sim.ask_durable(0, Action::delete(id(1)), 2, TIMEOUT);
    assert!(is_only_local(&outcome(&mut sim, request), "not yet on 2"));
    assert!(sim.replica(0).unwrap().tombstone(id(1)).is_some());
    sim.crash(1);
    sim.start(1).unwrap();
    sim.run(SECOND).unwrap();
    let again = sim.ask_durable(0, Action::delete(id(1)), 2, TIMEOUT);
    assert_eq!(outcome(&mut sim, again), Outcome::Done);
    assert!(sim.replica(1).unwrap().tombstone(id(1)).is_some());
}

#[test]
fn too_few_connected_servers_fail_at_once() {
    let mut sim = linked(3);
    sim.partition(&[&[0, 1], &[2]]);
    sim.run(SECOND).unwrap();
    let before = sim.now();
    let request = sim.ask_durable(0, write(1, "a"), 3, TIMEOUT);
    assert!(is_only_local(&outcome(&mut sim, request), "while 2 are linked"));
    assert!(sim.now() < before + SECOND);
    // The edit itself is committed, and replicates later.
    sim.settle().unwrap();
    assert_eq!(read(&sim, 2, 1).as_deref(), Some("a"));
}

/// Failure schedule `dead-author`.
#[test]
fn dead_author() {
    let mut sim = linked(3);
    let empty = sim.backup(1).unwrap();
    sim.partition(&[&[0], &[1, 2]]);
    sim.run(SECOND).unwrap();
    let request = sim.ask_durable(1, write(1, "e"), 2, TIMEOUT);
    assert_eq!(outcome(&mut sim, request), Outcome::Done);
    sim.restore(1, empty).unwrap();
    sim.settle().unwrap();
    for at in 0..3 {
        assert_eq!(read(&sim, at, 1).as_deref(), Some("e"), "at {at}");
    }
}

/// Failure schedule `dead-author` in full: while B and C are cut off with e, A opens the next layer
/// without e.
#[test]
fn dead_author_while_a_layer_is_opened() {
    let schema = Schema::new().with::<Deed>().with::<Server>();
    let short = LayerPolicy { max_changes: 3, max_unchunked: 2 };
    let mut sim = Simulation::with_layering(11, 3, schema, Network::default(), short).unwrap();
    let first = sim.ask(0, write(1, "before"));
    assert_eq!(outcome(&mut sim, first), Outcome::Done);
    sim.settle().unwrap();
    let layers = |sim: &Simulation, at: usize| sim.history(at, id(1)).unwrap().unwrap().layers();
    let before = sim.backup(1).unwrap();
    sim.partition(&[&[0], &[1, 2]]);
    sim.run(SECOND).unwrap();
    let e = sim.ask_durable(1, sign("e"), 2, TIMEOUT);
    assert_eq!(outcome(&mut sim, e), Outcome::Done);
    for n in 0..6 {
        let edit = sim.ask(0, sign(&format!("a{n}")));
        assert_eq!(outcome(&mut sim, edit), Outcome::Done);
    }
    assert!(layers(&sim, 0) > 1, "A must have opened a layer");
    assert_eq!((layers(&sim, 1), layers(&sim, 2)), (1, 1), "e must be in the lowest layer");
    let author = Author::Server(sim.id(1).unwrap());
    // The disk of B is lost. B is restored from a backup without e.
    sim.restore(1, before).unwrap();
    sim.settle().unwrap();
    for at in 0..3 {
        let deed = sim.replica(at).unwrap().get(id(1)).unwrap();
        assert_eq!(deed.signed.len(), 7, "at {at}: {:?}", deed.signed);
        assert!(deed.signed.contains("e") && !deed.is_behind(), "at {at}");
        let history = sim.history(at, id(1)).unwrap().unwrap();
        let changes = history.page(None, usize::MAX).unwrap();
        let by_b: Vec<_> = changes.iter().filter(|change| change.author == Some(author)).collect();
        assert!(matches!(by_b[..], [e] if e.applied && e.fields[0].0 == "signed/e"), "at {at}");
    }
}

/// Failure schedule `false-durable`: the peer's commit fails.
#[test]
fn false_durable_commit_fails() {
    for fault in [Fault::Fails, Fault::InDoubt] {
        let mut sim = linked(2);
        sim.fail_next_commit(1, fault);
        let request = sim.ask_durable(0, write(1, "a"), 2, TIMEOUT);
        // The peer either commits on a second attempt, or sends no acknowledgement. The oracle
        // checks its disk.
        outcome(&mut sim, request);
        sim.settle().unwrap();
    }
    let mut sim = linked(2);
    sim.fill_disk(1);
    let request = sim.ask_durable(0, write(1, "a"), 2, TIMEOUT);
    assert!(is_only_local(&outcome(&mut sim, request), "not yet on 2 servers: 1 confirmed"));
    sim.settle().unwrap();
    assert_eq!(read(&sim, 1, 1).as_deref(), Some("a"));
}

/// Failure schedule `false-durable`: the peer has received the edit, but buffers it until its
/// dependencies arrive.
#[test]
fn false_durable_peer_buffers() {
    let mut sim = linked(2);
    sim.partition(&[&[0], &[1]]);
    sim.run(SECOND).unwrap();
    let first = sim.ask(0, write(1, "first"));
    assert_eq!(outcome(&mut sim, first), Outcome::Done);
    sim.heal();
    // Ask as soon as the servers are linked, before they have compared anything.
    let request = loop {
        sim.run(Duration::from_millis(1)).unwrap();
        let request = sim.ask_durable(0, write(1, "second"), 2, TIMEOUT);
        match outcome(&mut sim, request) {
            outcome if is_only_local(&outcome, "are linked") => {}
            _ => break request,
        }
    };
    assert_eq!(sim.outcome(request), Outcome::Done);
    assert_eq!(read(&sim, 1, 1).as_deref(), Some("second"));
}

/// Failure schedule `false-durable`: the peer was removed, but is still linked.
#[test]
fn false_durable_peer_was_removed() {
    let mut sim = linked(3);
    let removed = Id::<Server>::from_uuid(sim.id(2).unwrap().0);
    let named = sim.ask_durable(
        0,
        Action::put(removed, |server| {
            server.set(Server::name, "two".to_owned());
            Ok(())
        }),
        3,
        TIMEOUT,
    );
    assert_eq!(outcome(&mut sim, named), Outcome::Done);
    // The peer is removed while its acknowledgement is awaited. It acknowledges once its disk works
    // again.
    sim.fill_disk(2);
    let waiting = sim.ask_durable(0, write(1, "a"), 3, TIMEOUT);
    sim.run(SECOND / 2).unwrap();
    let deleted = sim.ask(0, Action::delete(removed));
    assert_eq!(outcome(&mut sim, deleted), Outcome::Done);
    sim.crash(2);
    sim.start(2).unwrap();
    assert!(is_only_local(&outcome(&mut sim, waiting), "not yet on 3 servers: 2 confirmed"));
    assert_eq!(read(&sim, 2, 1).as_deref(), Some("a"));
    // The removed peer does not count as an available server either.
    let request = sim.ask_durable(0, write(2, "b"), 3, TIMEOUT);
    assert!(is_only_local(&outcome(&mut sim, request), "while 2 are linked"));
    // Nor does it count itself.
    let request = sim.ask_durable(2, write(3, "c"), 3, TIMEOUT);
    assert!(is_only_local(&outcome(&mut sim, request), "while 2 are linked"));
}

/// Failure schedule `false-durable`: an acknowledgement only counts while its link is up.
#[test]
fn false_durable_link_went() {
    let mut sim = linked(3);
    sim.fill_disk(2);
    let request = sim.ask_durable(0, write(1, "a"), 3, TIMEOUT);
    sim.run(SECOND / 2).unwrap();
    assert_eq!(read(&sim, 1, 1).as_deref(), Some("a"));
    sim.partition(&[&[0, 2], &[1]]);
    sim.run(SECOND).unwrap();
    sim.crash(2);
    sim.start(2).unwrap();
    assert!(is_only_local(&outcome(&mut sim, request), "not yet on 3 servers: 2 confirmed"));
    sim.settle().unwrap();
}

/// Failure schedule `false-durable`: an acknowledgement does not count again after its link was
/// lost and restored.
#[test]
fn false_durable_peer_lost_its_disk() {
    let mut sim = linked(3);
    let empty = sim.backup(1).unwrap();
    sim.fill_disk(2);
    let request = sim.ask_durable(0, write(1, "a"), 3, TIMEOUT * 2);
    sim.run(SECOND / 2).unwrap();
    assert_eq!(read(&sim, 1, 1).as_deref(), Some("a"));
    sim.restore(1, empty).unwrap();
    sim.fill_disk(1);
    // Let the other servers notice that the link is lost.
    sim.run(SECOND * 2).unwrap();
    assert_eq!(sim.outcome(request), Outcome::Waiting);
    sim.crash(2);
    sim.start(2).unwrap();
    let result = outcome(&mut sim, request);
    assert!(is_only_local(&result, "not yet on 3 servers: 2 confirmed"), "{result:?}");
    assert_eq!((read(&sim, 1, 1), read(&sim, 2, 1).as_deref()), (None, Some("a")));
    sim.settle().unwrap();
}

#[test]
fn an_ack_request_that_overtakes_its_edit_is_answered_after_the_commit() {
    let schema = Schema::new().with::<Deed>().with::<Server>();
    let network = Network { delay: 1..=100, delivery: Delivery::Loose { loss: 0, duplicates: 0 } };
    let mut sim = Simulation::new(5, 2, schema, network).unwrap();
    sim.run(SECOND).unwrap();
    for n in 0..50 {
        let before = sim.now();
        let request = sim.ask_durable(0, write(n, "a"), 2, TIMEOUT);
        assert_eq!(outcome(&mut sim, request), Outcome::Done);
        let took = sim.now() - before;
        assert!(took < Duration::from_millis(400), "{took:?}: the request was repeated");
    }
}

#[test]
fn servers_that_reconnect_in_time_count() {
    let mut sim = linked(3);
    sim.fill_disk(2);
    let request = sim.ask_durable(0, write(1, "a"), 3, TIMEOUT);
    sim.run(SECOND / 2).unwrap();
    sim.crash(2);
    sim.run(SECOND).unwrap();
    sim.start(2).unwrap();
    assert_eq!(outcome(&mut sim, request), Outcome::Done);
}

fn lose_disks(sim: &mut Simulation, empty: &[Backup], which: &[usize]) {
    for at in which {
        sim.restore(*at, empty[*at].clone()).unwrap();
    }
}

/// After the confirmation, the edit survives the loss of all servers but one that it was confirmed
/// for.
#[test]
fn durable_edits_survive_the_loss_of_other_servers() {
    const CASES: u32 = 48;
    let faults = prop::collection::vec((0_usize..5, 0_u8..4), 0..8);
    let order = Just(vec![0_usize, 1, 2, 3, 4]).prop_shuffle();
    let inputs = (any::<u64>(), 2_usize..=5, 2_usize..=5, 0_u8..=30, faults, order);
    // Only confirmed edits count as cases, and the test fails if too few are confirmed.
    let config = ProptestConfig {
        cases: CASES,
        max_global_rejects: 4 * CASES,
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    let mut runner = proptest::test_runner::TestRunner::new(config);
    let result = runner.run(&inputs, |(seed, servers, copies, loss, faults, order)| {
        let copies = copies.min(servers);
        let schema = Schema::new().with::<Deed>().with::<Server>();
        let network = Network { delay: 1..=60, delivery: Delivery::Loose { loss, duplicates: 10 } };
        let mut sim = Simulation::new(seed, servers, schema, network).unwrap();
        sim.run(SECOND).unwrap();
        let empty: Vec<_> = (0..servers).map(|at| sim.backup(at).unwrap()).collect();
        for (n, (at, fault)) in faults.iter().enumerate() {
            let at = at % servers;
            match fault {
                0 => sim.fail_next_commit(at, Fault::InDoubt),
                1 => sim.break_link(at, (at + 1) % servers),
                2 => sim.fail_next_commit(at, Fault::Fails),
                _ => {
                    sim.ask(at, write(1, &format!("other {n}")));
                }
            }
        }
        let request = sim.ask_durable(0, sign("anna"), copies, TIMEOUT);
        prop_assume!(outcome(&mut sim, request) == Outcome::Done, "the edit was not confirmed");
        let lost: Vec<_> = order.into_iter().filter(|at| *at < servers).take(copies - 1).collect();
        lose_disks(&mut sim, &empty, &lost);
        sim.settle().unwrap();
        for at in 0..servers {
            let deed = sim.replica(at).unwrap().get(id(1)).unwrap();
            prop_assert!(deed.signed.contains("anna"), "lost at {at}");
        }
        Ok(())
    });
    result.unwrap();
}
