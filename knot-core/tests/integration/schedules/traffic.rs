//! The traffic that anti-entropy causes.

use std::time::Duration;

use knot_core::{
    schema::Schema,
    sim::{Delivery, Network, Simulation},
};

use crate::schedules::fixture::{
    SECOND, Thing, check_everywhere, id, perform, set_name, set_note, simulation,
};

#[test]
fn a_replica_keeps_up_with_continuous_edits() {
    // Each edit takes a tenth of a second. The seed decides which messages are lost.
    const EDITS_IN_30_SECONDS: u64 = 300;
    for seed in 1..=8 {
        let carriage = Delivery::Loose { loss: 10, duplicates: 0 };
        let network = Network { delay: 1..=20, delivery: carriage };
        let mut sim = Simulation::new(seed, 2, Schema::new().with::<Thing>(), network).unwrap();
        for n in 0..400 {
            sim.ask(0, set_name(n, "x"));
            sim.run(Duration::from_millis(100)).unwrap();
            let peer = sim.replica(1).unwrap();
            let missing = (0..n.saturating_sub(EDITS_IN_30_SECONDS))
                .filter(|n| peer.get(id(*n)).is_none())
                .count();
            assert_eq!(
                missing, 0,
                "seed {seed}, edit {n}: edits older than 30 seconds are missing"
            );
        }
    }
}

#[test]
fn updates_that_are_on_their_way_are_not_pulled() {
    let mut sim = simulation(3);
    sim.settle().unwrap();
    for n in 0..3_000 {
        sim.ask(0, set_name(n % 40, &n.to_string()));
        sim.run(Duration::from_millis(5)).unwrap();
    }
    assert!(sim.traffic().messages("Offer") > 0, "no comparison has found a difference");
    let pulled = |at| sim.replica(at).unwrap().statistics().pulled.values().sum::<u64>();
    assert_eq!([0, 1, 2].map(pulled), [0; 3]);
}

#[test]
fn servers_with_full_disks_do_not_exchange_messages_endlessly() {
    let mut sim = simulation(2);
    perform(&mut sim, 0, set_name(1, "it"));
    sim.settle().unwrap();
    sim.partition(&[&[0], &[1]]);
    perform(&mut sim, 0, set_note(1, "left", "x"));
    perform(&mut sim, 1, set_note(1, "right", "x"));
    sim.fill_disk(0);
    sim.fill_disk(1);
    sim.heal();
    let before = sim.traffic().messages("Pull");
    sim.run(20 * SECOND).unwrap();
    let pulls = sim.traffic().messages("Pull") - before;
    assert!(pulls <= 100, "{pulls} pulls in 20 seconds");
    sim.settle().unwrap();
    check_everywhere(&sim, |thing| assert_eq!(thing.notes.len(), 2));
}

/// Two servers with the same 10,000 documents, disconnected from each other.
fn ten_thousand_documents() -> Simulation {
    let mut sim = simulation(2);
    sim.partition(&[&[0], &[1]]);
    for n in 0..10_000 {
        sim.ask(0, set_name(n, "document"));
        if n % 32 == 31 {
            sim.run(Duration::from_millis(50)).unwrap();
        }
    }
    sim.run(SECOND).unwrap();
    let backup = sim.backup(0).unwrap();
    sim.restore(1, backup).unwrap();
    sim.run(SECOND).unwrap();
    assert!(sim.are_equal(0, 1));
    sim
}

#[test]
fn anti_entropy_traffic_is_proportional_to_the_difference() {
    let mut sim = ten_thousand_documents();
    // Equal replicas exchange only roots, and an empty presence.
    sim.heal();
    let before = sim.traffic().clone();
    sim.run(10 * SECOND).unwrap();
    let after = sim.traffic();
    let others = |name: &&str| !["Root", "Presence"].contains(name);
    assert_eq!(after.by_message.keys().filter(|name| others(name)).count(), 0, "{after:?}");
    println!("equal, 10 s: {} bytes", after.bytes() - before.bytes());
    // Ten documents differ.
    sim.partition(&[&[0], &[1]]);
    sim.run(SECOND).unwrap();
    for n in 0..10 {
        perform(&mut sim, n % 2, set_name(u64::try_from(n).unwrap() * 997, "edited"));
    }
    let before = sim.traffic().clone();
    let began = sim.now();
    sim.heal();
    while !sim.are_equal(0, 1) {
        sim.run(Duration::from_millis(10)).unwrap();
        assert!(sim.now() < began + 20 * SECOND);
    }
    let took = sim.now() - began;
    sim.run(3 * SECOND).unwrap();
    let after = sim.traffic();
    let count = |name: &str| {
        let (messages, bytes) = after.by_message.get(name).copied().unwrap_or_default();
        let (messages_before, bytes_before) =
            before.by_message.get(name).copied().unwrap_or_default();
        (messages - messages_before, bytes - bytes_before)
    };
    let overhead: u64 =
        after.by_message.keys().filter(|name| **name != "Updates").map(|name| count(name).1).sum();
    println!(
        "10 of 10,000 differ: equal after {took:?}, {overhead} bytes in addition to the changes"
    );
    for name in after.by_message.keys() {
        println!("  {name}: {:?}", count(name));
    }
    assert!(overhead <= 16 << 10, "{overhead} bytes");
    assert_eq!(count("Updates").0, 2, "every change must be sent only once");
}

#[test]
fn unknown_heads() {
    let mut sim = ten_thousand_documents();
    let edited = 2_000;
    for n in 0..edited {
        for at in 0..2 {
            sim.ask(at, set_note(n * 5, &at.to_string(), "edited"));
        }
        if n % 16 == 15 {
            sim.run(Duration::from_millis(50)).unwrap();
        }
    }
    sim.run(SECOND).unwrap();
    let before = sim.traffic().bytes();
    let took = sim.settle().unwrap();
    let bytes = (sim.traffic().bytes() - before) / (2 * edited);
    println!("2,000 of 10,000 edited on both sides: {bytes} bytes per change, {took:?}");
    assert!(bytes <= 700, "{bytes} bytes per change");
    let thing = |at: usize| sim.replica(at).unwrap().get(id(5)).unwrap();
    assert_eq!((thing(0).notes.len(), thing(1).notes.len()), (2, 2));
}
