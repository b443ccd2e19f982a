//! The decisions of the sweep. Names and labels are spelt as releases have written them.

use serde_json::{from_value, json};

use super::*;
use crate::docker::names::{gate_name, scratch_name, service_name};

const OWNER: Owner = Owner { cluster: Uuid::from_u128(1), home: Uuid::from_u128(2) };
const SPACE: Uuid = Uuid::from_u128(3);
const ID: &str = "0123456789abcdef0123456789abcdef";
const IDLE: Option<Verdict<'_>> = Some(Verdict::DismissIfIdle { space: SPACE, served: "abc" });

/// Returns a container with the labels of all roles, as an image can bring them.
fn listed(id: &str, name: &str) -> ContainerSummary {
    let labels = json!({
        "knot.cluster": OWNER.cluster, "knot.scratch": OWNER.home, "knot.user": "ada",
        "knot.service.home": OWNER.home, "knot.service.space": SPACE, "knot.service.container": "abc",
        "knot.gate.home": OWNER.home, "knot.gate.space": SPACE, "knot.gate.container": "abc",
    });
    let (names, mounts) =
        (["/other/alias", &format!("/{name}")].map(str::to_owned), json!([{"Name": "mounted"}]));
    from_value(json!({"Id": id, "Names": names, "Labels": labels, "Mounts": mounts})).unwrap()
}

#[test]
fn services_and_gates_are_orphans_without_their_instance() {
    let system = format!("knot-lab.system.{ID}.1");
    for (name, alone) in [
        ("knot_service_db_abc", Some(Verdict::Dismiss)),
        (&format!("knot-service-db.system.{ID}.1.service"), Some(Verdict::Dismiss)),
        ("knot_gate_abc", IDLE),
    ] {
        let one = listed("one", name);
        let beside = |id, name: &str| judge(OWNER, &one, &[listed(id, name)], false);
        assert_eq!(beside("other", "knot-lab-00000003-1-2"), alone, "{name}");
        assert_eq!(beside("abc", &system), IDLE, "{name}");
        assert_eq!(beside("abc", "knot-lab-00000003-1-1"), None, "{name}");
        assert_eq!(beside("abc", &format!("{system}.1.1.hash")), None, "{name}");
    }
}

#[test]
fn a_container_that_the_driver_holds_is_left_alone() {
    let scratch = listed("one", &format!("knot-scratch-{ID}"));
    assert_eq!(judge(OWNER, &scratch, &[], false), Some(Verdict::Remove));
    assert_eq!(judge(OWNER, &scratch, &[], true), None);
}

#[test]
fn only_its_own_server_removes_an_orphan() {
    for name in [scratch_name(), service_name("db", "abc"), gate_name("abc")] {
        let one = listed("one", &name);
        assert!(judge(OWNER, &one, &[], false).is_some(), "{name}");
        for other in [Owner { home: Uuid::nil(), ..OWNER }, Owner { cluster: Uuid::nil(), ..OWNER }]
        {
            assert_eq!(judge(other, &one, &[], false), None, "{name}");
        }
    }
}

#[test]
fn no_name_of_a_space_makes_its_instance_or_system_an_orphan() {
    for space in ["lab", "scratch", "scratch-pad", &format!("scratch-{ID}"), "service-db"] {
        for end in
            ["-00000003-1-1", &format!(".system.{ID}.1"), &format!(".system.{ID}.1.1.1.hash")]
        {
            let one = listed("one", &format!("knot-{space}{end}"));
            assert_eq!(judge(OWNER, &one, &[], false), None, "{space}{end}");
        }
    }
}

#[test]
fn only_networks_and_agent_volumes_without_a_container_are_unused() {
    let network = |user| from_value(json!({"Name": user, "Labels": {"knot.user": user}})).unwrap();
    let volume = |name: &str, cluster, kind: &str| {
        let labels = from_value(json!({"knot.cluster": cluster, kind: OWNER.home})).unwrap();
        Volume { name: name.to_owned(), labels, ..Volume::default() }
    };
    let volumes = vec![
        volume("mounted", OWNER.cluster, "knot.agent"),
        volume("old", OWNER.cluster, "knot.agent"),
        volume("foreign", Uuid::nil(), "knot.agent"),
        volume("work", OWNER.cluster, "knot.volume"),
    ];
    let (all, networks) = ([listed("abc", "knot-lab")], vec![network("ada"), network("bob")]);
    let expected = [Shared::Network("bob".to_owned()), Shared::AgentVolume("old".to_owned())];
    assert_eq!(unused(OWNER.cluster, &all, networks, volumes), expected);
}

#[tokio::test]
async fn only_what_has_been_unused_all_the_time_expires() {
    let (begin, keep) = (Instant::now(), Duration::from_secs(60));
    let [a, b] = ["a", "b"].map(|name| Shared::Network(name.to_owned()));
    let mut unused = Unused::default();
    assert_eq!(unused.expired(vec![a.clone(), b.clone()], begin, keep), []);
    assert_eq!(unused.expired(vec![a.clone()], begin + keep / 2, keep), []);
    assert_eq!(unused.expired(vec![a.clone(), b.clone()], begin + keep, keep), [a]);
    assert_eq!(unused.expired(vec![b.clone()], begin + keep, Duration::ZERO), [b]);
}
