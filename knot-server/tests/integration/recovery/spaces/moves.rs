//! Moves by command, and one with every kind of file.

use std::{
    fs,
    os::unix::{fs::PermissionsExt as _, net::UnixListener},
};

use knot_test_support::{engine::have, wait::eventually};
use rustix::fs::{XattrFlags, getxattr, setxattr};

use super::{Site, TEMPLATE, checksum, site, space_id, volumes, wait_for_arrival};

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

#[test]
#[ignore = "slow"]
fn a_move_to_the_home_cancels_a_move() {
    // The home cannot stop the space before the test lets it.
    let script = "shutdown_script: until test -e data/go; do sleep 0.1; done";
    let mut site = Site::local(2, &format!("{TEMPLATE}\n{script}"));
    eventually("the request", || site.try_knot("space move dev --to beta --no-wait").ok());
    site.cluster.wait_for(0, "dev", "observed", "stopping");
    site.cluster.kill(1);
    fs::write(volumes(&site, 0)[0].join("data/go"), "").unwrap();
    site.knot("space move dev --to alpha");
    assert!(site.knot("space show dev").contains("the move ended: it was cancelled"));
}

/// The simulation kills servers at each step of a move, but its engine has no home directories.
#[test]
#[ignore = "slow"]
fn a_home_directory_arrives_although_both_servers_are_killed() {
    let mut site = site(2);
    let id = space_id(&site);
    // Each step is a line in the log of alpha, which is first the old home and then the new one.
    for (to, step) in [("beta", "handed over"), ("alpha", "files installed")] {
        site.shell("dev", &format!("echo {to} | tee -a note > data/{to}"));
        let (before, request) = (checksum(&site), format!("space move dev --to {to} --no-wait"));
        eventually("the request", || site.try_knot(&request).ok());
        site.cluster.servers[0].wait_for_log(step);
        (0..2).for_each(|n| site.cluster.kill(n));
        (0..2).for_each(|n| site.cluster.run(n));
        assert!(site.cluster.instances(&id).len() <= 1, "{step}");
        wait_for_arrival(&site, to);
        assert_eq!(checksum(&site), before, "{step}");
    }
    eventually("all helpers to be gone", || {
        (site.cluster.all_instances().len() == 1).then_some(())
    });
}
