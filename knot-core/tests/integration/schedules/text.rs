//! Failure schedules for texts that merge by line.

use crate::schedules::fixture::{id, perform, set_name, set_note, simulation_with_short_layers};

#[test]
fn base_in_a_cold_layer() {
    let mut sim = simulation_with_short_layers(2);
    perform(&mut sim, 0, set_name(1, "older\ntwo\nolder\n"));
    perform(&mut sim, 0, set_name(1, "one\ntwo\nthree\n"));
    for n in 0..12 {
        perform(&mut sim, 0, set_note(1, "filler", &n.to_string()));
    }
    sim.settle().unwrap();
    sim.partition(&[&[0], &[1]]);
    perform(&mut sim, 0, set_name(1, "ONE\ntwo\nthree\n"));
    for n in 0..7 {
        perform(&mut sim, 1, set_note(1, "other", &n.to_string()));
    }
    perform(&mut sim, 1, set_name(1, "one\ntwo\nTHREE\n"));
    sim.settle().unwrap();
    for at in 0..2 {
        let history = sim.history(at, id(1)).unwrap().unwrap();
        assert!(history.layers() > 6);
        assert_eq!(history.merge_text("name"), Some(Ok("ONE\ntwo\nTHREE\n".to_owned())));
    }
}
