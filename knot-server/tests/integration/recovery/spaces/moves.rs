//! Moves that are killed, cancelled and contested, and one with every kind of file.

use std::{
    fs,
    os::unix::{fs::PermissionsExt as _, net::UnixListener},
};

use knot_test_support::{engine::have, wait::eventually};
use rustix::fs::{XattrFlags, getxattr, setxattr};

use super::{Site, checksum, site, space_id, volumes, wait_for_arrival};

/// The lines in the logs that mark the steps of a move.
const STEPS: [&str; 6] = [
    "stage=Copying",
    "stage=CaughtUp",
    "stopped for its move",
    "stage=Ready",
    "handed over",
    "files installed",
];

/// Requests a move, and waits until a server has logged this step of it.
fn move_until(site: &Site, to: &str, step: &str) {
    let count =
        || site.cluster.servers.iter().map(|one| one.log().matches(step).count()).sum::<usize>();
    let before = count();
    eventually("the request", || {
        site.try_knot(&format!("space move dev --to {to} --no-wait")).ok()
    });
    eventually(step, || (count() > before).then_some(()));
}

/// Each step gets one of the three choices of victims; with `KNOT_EVERY_KILL`, it gets all.
#[test]
#[ignore = "slow"]
fn move_killed_anywhere() {
    let mut site = site(2);
    let (id, passes) =
        (space_id(&site), if std::env::var_os("KNOT_EVERY_KILL").is_some() { 3 } else { 1 });
    for (round, step) in STEPS.repeat(passes).into_iter().enumerate() {
        let (home, target) = (round % 2, 1 - round % 2);
        let victims =
            &[vec![home], vec![target], vec![home, target]][(round + round / STEPS.len()) % 3];
        site.shell("dev", &format!("echo {round} | tee -a note > data/{round}"));
        let (before, to) = (checksum(&site), site.cluster.servers[target].name.clone());
        move_until(&site, &to, step);
        victims.iter().for_each(|n| site.cluster.kill(*n));
        victims.iter().for_each(|n| site.cluster.run(*n));
        assert!(site.cluster.instances(&id).len() <= 1, "{step}");
        wait_for_arrival(&site, &to);
        assert_eq!(checksum(&site), before, "{step}, {victims:?}");
    }
    eventually("all helpers to be gone", || {
        (site.cluster.all_instances().len() == 1).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn move_requested_twice() {
    let site = site(3);
    let (id, before) = (space_id(&site), checksum(&site));
    // Both servers still count the home as reachable, but neither learns of the other's request.
    let request_both = |site: &Site, home: usize| {
        let others = [(home + 1) % 3, (home + 2) % 3];
        [home, others[0]].into_iter().for_each(|n| site.cluster.set_blocked(others[1], n, true));
        for n in others.into_iter().rev() {
            let to = serde_json::json!({"server": site.cluster.servers[n].name});
            let response = site.cluster.post(n, "/spaces/dev/move", to);
            if !response.status.is_success() {
                response.problem("home_unreachable");
            }
        }
        site.cluster.start_space(others[1], "dev").ok();
    };
    request_both(&site, 0);
    site.cluster.heal();
    let home = eventually("one new home", || {
        let seen = [0, 1, 2].map(|n| site.cluster.space(n, "dev")["home"].clone());
        (1..3).find(|n| seen.iter().all(|home| *home == site.cluster.servers[*n].name))
    });
    wait_for_arrival(&site, &site.cluster.servers[home].name);
    assert_eq!(checksum(&site), before);
    eventually("the other copy to be removed", || {
        volumes(&site, 3 - home).is_empty().then_some(())
    });
    assert!(volumes(&site, 0)[0].join("data/large").exists(), "the old home keeps its archive");

    site.cluster.wait_until_connected();
    request_both(&site, home);
    site.cluster.delete_space(home, "dev").ok();
    site.cluster.heal();
    eventually("the space to be gone", || {
        let is_gone = (0..3).all(|n| site.cluster.space(n, &id)["code"] == "not_found");
        (is_gone && site.cluster.all_instances().is_empty()).then_some(())
    });
    assert!(
        volumes(&site, home)[0].join("data/large").exists(),
        "the volume is within its retention"
    );
}

/// The tests of the plan cover the record that is ready; this one covers the volumes.
#[test]
#[ignore = "slow"]
fn a_cancelled_move_leaves_nothing_that_the_next_one_uses() {
    let mut site = site(2);
    // The home cannot stop the space before the test lets it.
    site.cluster.apply(0, &format!("name: box\nplatform: local\n{}\nshutdown_script: until test -e data/go; do sleep 0.1; done\n", super::TEMPLATE));
    site.knot("space restart dev");
    move_until(&site, "beta", "stage=CaughtUp");
    site.cluster.wait_for(0, "dev", "observed", "stopping");
    site.cluster.kill(1);
    fs::write(volumes(&site, 0)[0].join("data/go"), "").unwrap();
    site.cluster.servers[0].wait_for_log("stopped for its move");
    site.knot("space move dev --to alpha");
    assert!(site.knot("space show dev").contains("the move ended: it was cancelled"));
    site.shell("dev", "echo later > data/large; rm note");
    let before = checksum(&site);
    site.cluster.run(1);
    move_until(&site, "beta", "files installed");
    wait_for_arrival(&site, "beta");
    assert_eq!((checksum(&site), volumes(&site, 1).len()), (before, 1));
}

#[test]
#[ignore = "slow"]
fn hostile_tree() {
    if !have("root, for a Unix user of the space", rustix::process::getuid().is_root()) {
        return;
    }
    let site = site(2);
    let (volume, outside) = (volumes(&site, 0)[0].join("data"), site.path("outside"));
    fs::create_dir(&outside).unwrap();
    site.knot("volume create extra --server alpha --platform local");
    site.knot("space stop dev");
    site.knot("volume attach extra dev /extra");
    site.knot("space start dev");
    site.shell("dev", &format!(
        "echo attached > extra/file; cd data; ln large twin; ln -s {} out; ln -s / root; mkfifo pipe; \
         truncate -s 50G holes; echo end >> holes; touch -d 1969-07-20 \"$(printf 'a\\377\\nb')\"; \
         mkdir locked; (cd locked; seq 2000 | split -l 1); chmod 555 locked; chmod 4750 large; \
         echo secret > closed; chmod 0 closed",
        outside.display()
    ));
    // Version 2, then the owner, user 1234, the group, the mask and all others.
    let acl =
        b"\x02\0\0\0\x01\0\x06\0\xff\xff\xff\xff\x02\0\x04\0\xd2\x04\0\0\x04\0\0\0\xff\xff\xff\xff\
                \x10\0\x04\0\xff\xff\xff\xff\x20\0\0\0\xff\xff\xff\xff";
    let attributes = [("system.posix_acl_access", &acl[..]), ("user.note", b"\0\xff")];
    for (name, value) in attributes {
        setxattr(volume.join("xaa"), name, value, XattrFlags::empty()).unwrap();
    }
    let _socket = UnixListener::bind(volume.join("s")).unwrap();

    let refusal = site.refused("space move dev --to beta");
    assert!(refusal.contains("cannot read volumes/data/closed: Permission denied"), "{refusal}");
    wait_for_arrival(&site, "alpha");
    fs::set_permissions(volume.join("closed"), fs::Permissions::from_mode(0o400)).unwrap();
    let list = "find data/ extra/ ! -type s -printf '%p %y %m %n %T@ %l\\n' | sort | cat -v; \
                tail -c 4 data/holes; cat note extra/file data/closed data/locked/*; du -m data/holes";
    let before = site.shell("dev", list);
    site.knot("space move dev --to beta");
    wait_for_arrival(&site, "beta");
    assert_eq!(site.shell("dev", list), before);
    let copy =
        site.cluster.servers[1].data.join(format!("spaces/{}/home/data/xaa", space_id(&site)));
    for (name, value) in attributes {
        let mut found = [0; 64];
        let length = getxattr(&copy, name, &mut found).unwrap();
        assert_eq!(&found[..length], value, "{name}");
    }
    assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
}

#[test]
#[ignore = "slow"]
fn a_stopped_space_moves_there_and_back_without_starting() {
    let site = site(2);
    let before = checksum(&site);
    site.knot("space stop dev");
    site.knot("space move dev --to beta");
    site.knot("space move dev --to alpha");
    site.knot("space start dev");
    assert_eq!(checksum(&site), before);
}
