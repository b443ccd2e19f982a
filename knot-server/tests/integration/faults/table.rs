//! The table of faults. Each group of rows has a cluster of its own, and the groups run at the same time.

use std::{collections::BTreeSet, fs, os::unix::fs::symlink, time::Duration};

use knot_test_databases::{MariaDb, PASSWORD, Redis};
use knot_test_support::{
    cluster::{Server, TestCluster},
    commands::{on, stdout},
    daemon::Daemon,
    engine::have_programs,
    files::path,
    images::import_base,
    internet::Internet,
    namespaces::Switch,
    wait::eventually,
};

use super::{
    certificates::{
        HOST, WEEK, YEAR, switch_to_https, trust_authority, write_authority, write_certificate,
    },
    judge::{
        Change::{Calls, Scripts},
        Fault,
        Verdict::{Named, Unnoticed, Warned},
        fault, judge,
    },
    site::Site,
};
use crate::disk::Disk;

const RUNBOOK: &str = include_str!("../../../../docs/src/runbook.md");
const GROUPS: [&[Fault]; 7] = [DISKS, DATABASES, NETWORK, PROCESS, LISTENERS, ENGINE, CONTAINERS];
/// Options of `mkfs.ext4` for a disk whose inodes are quickly used up.
const FEW_INODES: &[&str] = &["-N", "30000"];
const IMAGE: &str = "localhost/base:1";

const DISKS: &[Fault] = &[
    fault("disk-slow", Scripts("repeat stutter $DATA", "end_repeating"), Unnoticed),
    fault(
        "disk-hung",
        Scripts("freeze $DATA", "thaw $DATA"),
        Named("server/alpha/store", "has waited"),
    )
    .and(|site| site.cluster.wait_for_readiness(0, 503, "store: failed")),
    fault(
        "all-disks-hung",
        Scripts("freeze $DISKS", "thaw $DISKS"),
        Named("server/alpha/store", "has waited"),
    )
    .and(one_stays_ready),
    fault(
        "disk-full",
        Scripts("fill $DATA", "make_room $DATA"),
        Named("server/alpha/disk", "full disk"),
    ),
    fault(
        "disk-without-inodes",
        Scripts("use_inodes $DATA", "make_room $DATA"),
        Named("server/alpha/disk", "df -i"),
    )
    .and(a_space_is_deleted),
];

#[test]
#[ignore = "slow"]
fn disks() {
    let Some((faults, switch)) = enter(DISKS) else { return };
    let disks: Option<Vec<_>> = (0..3).map(|_| Disk::with_options(FEW_INODES)).collect();
    let Some(disks) = disks else { return };
    let mut site = start(&switch, 3, |n, server| {
        server.data = disks[n].data();
        // So that a deletion needs a helper, for the last backup.
        server.keepers = true;
    });
    let mounts = Vec::from_iter(disks.iter().map(|disk| path(&disk.data()).to_owned()));
    site.set("DISKS", mounts.join(" "));
    site.start_space("dev", 0);
    site.start_space("spare", 0);
    judge(&mut site, &faults);
}

/// The request goes through another server, so it releases nothing on the home.
fn a_space_is_deleted(site: &Site) {
    site.run("knot space delete spare --yes");
}

fn one_stays_ready(site: &Site) {
    let cluster = &site.cluster;
    let ask = |n| cluster.fetch(&format!("http://{}/readyz?verbose", cluster.http(n))).unwrap();
    let answers = eventually("all servers to notice", || {
        let answers = [0, 1, 2].map(ask);
        answers.iter().all(|(_, text)| text.contains("store: failed")).then_some(answers)
    });
    assert!(answers.iter().any(|(status, _)| *status == 200), "{answers:?}");
}

const DATABASES: &[Fault] = &[
    fault(
        "redis-absent",
        Scripts(
            "block $SWITCH input \"tcp dport $REDIS_PORT reject with tcp reset\"",
            "unblock $SWITCH",
        ),
        Named("server/alpha/store", "cannot reach the database"),
    ),
    fault(
        "redis-hung",
        Scripts("kill -STOP $REDIS_PID", "kill -CONT $REDIS_PID"),
        Named("server/alpha/store", "has waited"),
    ),
    fault(
        "redis-full",
        Scripts(
            "redis-cli -e -p $REDIS_PORT config set maxmemory 1",
            "redis-cli -e -p $REDIS_PORT config set maxmemory 0",
        ),
        Named("server/alpha/store", "memory"),
    ),
    fault(
        "mysql-absent",
        Scripts(
            "block $SWITCH input \"tcp dport $MYSQL_PORT reject with tcp reset\"",
            "unblock $SWITCH",
        ),
        Named("server/beta/store", "cannot reach the database"),
    ),
    fault(
        "mysql-hung",
        Scripts("kill -STOP $MYSQL_PID", "kill -CONT $MYSQL_PID"),
        Named("server/beta/store", "has waited"),
    ),
];

/// The databases listen on loopback, so the servers run on the switch itself.
#[test]
#[ignore = "slow"]
fn databases() {
    let Some((faults, switch)) = enter(DATABASES) else { return };
    let (Some(redis), Some(mysql)) = (Redis::start(), MariaDb::start()) else { return };
    let stores = [redis.url(), mysql.url(), "sqlite".to_owned()];
    let cluster = TestCluster::start_custom(3, |n, server| server.set("KNOT_STORE", &stores[n]));
    let mut site = Site::new(&switch, cluster);
    let about = redis.command("INFO server");
    site.set("REDIS_PID", about.lines().find_map(|line| line.strip_prefix("process_id:")).unwrap());
    site.set("REDIS_PORT", redis.port());
    site.set("REDISCLI_AUTH", PASSWORD);
    site.set("MYSQL_PID", fs::read_to_string(mysql.sql("SELECT @@pid_file")).unwrap().trim());
    site.set("MYSQL_PORT", mysql.port());
    judge(&mut site, &faults);
}

const NETWORK: &[Fault] = &[
    fault(
        "dns-absent",
        Scripts("block $SWITCH input 'ip saddr 10.0.0.1 udp dport 53 reject'", "unblock $SWITCH"),
        Named("server/alpha/dns", "resolve"),
    )
    .and(Site::work),
    fault(
        "dns-hung",
        Scripts("block $SWITCH input 'ip saddr 10.0.0.1 udp dport 53 drop'", "unblock $SWITCH"),
        Named("server/alpha/dns", "resolve"),
    )
    .and(Site::work),
    fault(
        "link-absent",
        Scripts(
            "block $ALPHA input 'ip saddr 10.0.0.2 drop'; block $BETA input 'ip saddr 10.0.0.1 drop'",
            "unblock $ALPHA $BETA",
        ),
        Warned("server/gamma/bridge", "split"),
    ),
    fault(
        "large-packets-dropped",
        Scripts(
            "block $ALPHA input 'iifname eth0 udp length > 1188 drop'
             block $BETA input 'ip saddr 10.0.0.1 udp length > 1188 drop'
             block $GAMMA input 'ip saddr 10.0.0.1 udp length > 1188 drop'",
            "unblock $ALPHA $BETA $GAMMA",
        ),
        Named("server/alpha/packet-size", "bytes"),
    ),
    fault(
        "peer-hung",
        Scripts("kill -STOP $PID", "kill -CONT $PID"),
        Named("offline/alpha", "offline"),
    ),
];

/// The servers advertise names.
#[test]
#[ignore = "slow"]
fn network() {
    let Some((faults, switch)) = enter(NETWORK) else { return };
    let internet = Internet::start(&switch);
    let mut site = start(&switch, 3, |_, server| {
        let name = format!("{}.test", server.name);
        server.run_after(internet.prefix());
        server.set("KNOT_QUIC_ADVERTISE", name);
    });
    site.start_space("dev", 0);
    judge(&mut site, &faults);
}

const PROCESS: &[Fault] = &[
    fault(
        "log-hung",
        Scripts("kill -STOP $READER; clog $READER; knot space restart dev", "kill -CONT $READER"),
        Named("server/alpha/log", "stderr"),
    )
    .and(Site::work),
    fault(
        "no-open-files",
        Scripts(
            "limit=$(prlimit --pid $PID --nofile --noheadings --raw --output SOFT)
             prlimit --pid $PID --nofile=8:",
            "prlimit --pid $PID --nofile=$limit:",
        ),
        Named("server/alpha/open-files", "open files"),
    ),
    fault(
        "channel-absent",
        Scripts(
            "knot channel set spare webhook http://10.0.0.254:1; knot channel test spare || true",
            "knot channel set spare webhook $PAGER_URL/spare; knot channel test spare",
        ),
        Named("channel/spare", "did not accept"),
    ),
    fault(
        "keeper-hung",
        Scripts(
            "freeze $KEPT; knot space exec far -- sh -c 'date >~/file'; knot backup now far &",
            "thaw $KEPT; wait",
        ),
        Named("server/alpha/keeper-stall", "has waited"),
    )
    .and(|site| site.cluster.write(0, "while-the-keeper-hangs")),
    fault(
        "keeper-without-inodes",
        Scripts("use_inodes $KEPT", "make_room $KEPT"),
        Named("server/alpha/keeper", "inodes"),
    ),
];

/// Passes the stderr of `knot-server run` through `cat`, whose process id goes into the file `$0`.
const THROUGH_READER: &str =
    r#"[[ " $* " != *" run "* ]] || exec 2> >(echo $BASHPID >"$0"; exec cat >&2); exec "$@""#;

/// Each server keeps a space of the other. The first one has a separate disk for that.
#[test]
#[ignore = "slow"]
fn process() {
    let Some((faults, switch)) = enter(PROCESS) else { return };
    let Some(disk) = Disk::with_options(FEW_INODES) else { return };
    let (kept, reader) = (disk.data().join("kept"), tempfile::NamedTempFile::new().unwrap());
    fs::create_dir(&kept).unwrap();
    let mut site = start(&switch, 2, |n, server| {
        server.keepers = true;
        if n == 0 {
            server.run_after(["bash", "-c", THROUGH_READER, path(reader.path())]);
            symlink(&kept, server.data.join("kept")).unwrap();
        }
    });
    site.set("KEPT", path(&disk.data()));
    site.set("READER", fs::read_to_string(reader.path()).unwrap().trim());
    site.start_space("dev", 0);
    site.start_space("far", 1);
    site.knot("backup now far");
    judge(&mut site, &faults);
}

const LISTENERS: &[Fault] = &[
    fault(
        "http-dropped",
        Scripts("block $ALPHA input 'iifname eth0 tcp dport 3000 drop'", "unblock $ALPHA"),
        Named("server/alpha/http", "tried"),
    ),
    fault(
        "ssh-dropped",
        Scripts("block $ALPHA input 'iifname eth0 tcp dport 2222 drop'", "unblock $ALPHA"),
        Named("server/alpha/ssh", "tried"),
    ),
    fault(
        "certificate-ending",
        Calls(|site| write_certificate(alpha(site), HOST, WEEK), renew),
        Named("server/alpha/certificate", "expire"),
    )
    .and(serves_https),
    fault(
        "certificate-ended",
        Calls(|site| write_certificate(alpha(site), HOST, Duration::from_secs(25)), renew),
        Named("server/alpha/certificate", "expired"),
    ),
    fault(
        "renewal-for-another-name",
        Calls(|site| write_certificate(alpha(site), "other.test", YEAR), renew),
        Named("server/alpha/certificate-renewal", "keeps"),
    )
    .and(serves_https),
    fault(
        "ca-ending",
        Calls(|site| write_authority(alpha(site), WEEK), |site| write_authority(alpha(site), YEAR)),
        Named("server/alpha/ca-file", "expire"),
    ),
];

#[test]
#[ignore = "slow"]
fn listeners() {
    let Some((faults, switch)) = enter(LISTENERS) else { return };
    let mut site = start(&switch, 2, |_, server| trust_authority(server));
    switch_to_https(&mut site.cluster.servers[0]);
    serves_https(&site);
    // A listener counts only once it has answered a peer.
    site.run("wait_for_packet $ALPHA 'ip saddr 10.0.0.2 tcp dport 2222 tcp flags ack'");
    judge(&mut site, &faults);
}

fn alpha(site: &Site) -> &Server {
    &site.cluster.servers[0]
}

fn renew(site: &mut Site) {
    write_certificate(alpha(site), HOST, YEAR);
}

fn serves_https(site: &Site) {
    let options = "--fail --noproxy '*' --retry 60 --retry-delay 1 --retry-connrefused";
    site.run(&format!("curl {options} --cacert $DATA/ca.pem https://{HOST}:3000/readyz"));
}

const ENGINE: &[Fault] = &[
    fault(
        "engine-absent",
        Calls(|site| engine(site).stop(), |site| engine(site).run()),
        Named("server/alpha/engine/docker", "engine"),
    ),
    fault(
        "engine-hung",
        Scripts("daemon=$(<$ENGINE/../pid); kill -STOP $daemon", "kill -CONT $daemon"),
        Named("server/alpha/engine/docker", "respond"),
    ),
    fault(
        "engine-disk-hung",
        Scripts("freeze $ENGINE", "thaw $ENGINE"),
        Named("server/alpha/engine/docker", "frozen"),
    ),
    fault(
        "engine-full",
        Scripts("fill $ENGINE", "make_room $ENGINE"),
        Named("server/alpha/engine-disk/docker", "full disk"),
    ),
    fault(
        "engine-without-inodes",
        Scripts("use_inodes $ENGINE", "make_room $ENGINE"),
        Named("server/alpha/engine-disk/docker", "df -i"),
    ),
];

#[test]
#[ignore = "slow"]
fn engine_and_its_disk() {
    let Some((faults, switch)) = enter(ENGINE) else { return };
    let daemon = Daemon::start_on_disk(switch.prefix(0), 3 << 29);
    judge(&mut start_with_engine(&switch, daemon, |_| ()), &faults);
}

fn engine(site: &mut Site) -> &mut Daemon {
    site.engine.as_mut().unwrap()
}

const CONTAINERS: &[Fault] = &[
    fault(
        "router-without-hairpin",
        Scripts(
            "block $GAMMA prerouting 'ip saddr 10.0.0.1 udp dport 7300 drop'",
            "unblock $GAMMA",
        ),
        Unnoticed,
    )
    .and(containers_work),
    fault(
        "no-forwarding",
        Scripts("forward $ALPHA 0", "forward $ALPHA 1"),
        Named("server/alpha/trial/docker/way-out", "ip_forward"),
    ),
    fault(
        "firewall-flushed",
        Calls(|site| site.run("on $ALPHA nft flush ruleset"), restart_engine),
        Named("server/alpha/trial/docker/network", "restart"),
    ),
];

/// Makes a machine a router, which passes its UDP port 7300 on to the first machine.
const ROUTER: &str = "echo 1 >/proc/sys/net/ipv4/ip_forward
    nft 'add table ip router
        add chain ip router inward { type nat hook prerouting priority -100; }
        add chain ip router onward { type nat hook postrouting priority 100; }
        add rule ip router inward udp dport 7300 dnat to 10.0.0.1
        add rule ip router onward meta l4proto udp masquerade to :20000-30000'";

/// The first server advertises the address of a router on the third machine.
#[test]
#[ignore = "slow"]
fn containers() {
    let Some((faults, switch)) = enter(CONTAINERS) else { return };
    stdout(on(&switch.prefix(2), "sh").args(["-ec", ROUTER]));
    let daemon = Daemon::start(switch.prefix(0));
    import_base(Some(&daemon.host()), IMAGE);
    let mut site = start_with_engine(&switch, daemon, |server| {
        server.set("KNOT_QUIC_ADVERTISE", "10.0.0.3:7300");
        server.set("KNOT_TRIALS", true);
    });
    site.cluster.apply(1, &format!("name: box\nplatform: docker\nimage: {IMAGE}\npersist: all\n"));
    site.cluster.wait_for_doctor(1, "Tried containers on: alpha");
    site.start_space("dev", 0);
    judge(&mut site, &faults);
}

/// A helper reads the files of the stopped space, and needs its home for that.
fn containers_work(site: &Site) {
    site.knot("space create boxed --template box --server alpha --start");
    site.knot("space exec boxed -- true");
    site.knot("space stop boxed");
    site.knot("space copy boxed copied --no-start");
    site.cluster.servers[site.observer()].succeed(&["doctor", "--trial"]);
}

fn restart_engine(site: &mut Site) {
    engine(site).stop();
    engine(site).run();
}

#[test]
fn the_runbook_has_a_remedy_for_each_key_of_the_table() {
    let faults = Vec::from_iter(GROUPS.into_iter().flatten());
    assert_eq!(BTreeSet::from_iter(faults.iter().map(|one| one.name)).len(), faults.len());
    let section = RUNBOOK.split("\n## ").find(|section| section.starts_with("Findings")).unwrap();
    let rows = Vec::from_iter(section.lines().map(|line| Vec::from_iter(line.split('|'))));
    for key in faults.iter().filter_map(|one| one.verdict.key()) {
        let kind = key.split('/').nth(if key.starts_with("server/") { 2 } else { 0 }).unwrap();
        let is_remedy = |row: &Vec<&str>| match row[..] {
            ["", keys, remedy, ""] => keys.contains(&format!("`{kind}`")) && !remedy.is_empty(),
            _ => false,
        };
        assert!(rows.iter().any(is_remedy), "the runbook has no remedy for `{kind}`");
    }
}

/// Moves the test into a network of its own, and returns the selected rows of a group, unless there are none.
fn enter(group: &'static [Fault]) -> Option<(Vec<&'static Fault>, Switch)> {
    let selection = std::env::var("KNOT_FAULTS").unwrap_or_default();
    let names = Vec::from_iter(selection.split_terminator(','));
    for name in &names {
        assert!(GROUPS.into_iter().flatten().any(|one| one.name == *name), "unknown fault {name}");
    }
    let is_selected = |one: &&Fault| names.is_empty() || names.contains(&one.name);
    let faults = Vec::from_iter(group.iter().filter(is_selected));
    let programs = ["curl", "dockerd", "fsfreeze", "nft", "prlimit", "python3", "/bin/busybox"];
    let switch = (!faults.is_empty() && have_programs(&programs)).then(Switch::enter)??;
    Some((faults, switch))
}

/// Starts a server on each of the first machines.
fn start(switch: &Switch, count: usize, mut prepare: impl FnMut(usize, &mut Server)) -> Site {
    let cluster = TestCluster::start_custom(count, |n, server| {
        server.place_on(switch, n);
        // That leaves the engines of this machine alone.
        server.use_engine("local", None);
        prepare(n, server);
    });
    Site::new(switch, cluster)
}

/// Starts two servers. The first one uses this engine, and `prepare` can change it.
fn start_with_engine(switch: &Switch, daemon: Daemon, prepare: fn(&mut Server)) -> Site {
    let mut site = start(switch, 2, |n, server| {
        if n == 0 {
            server.use_engine("docker", Some(daemon.host()));
            prepare(server);
        }
    });
    eventually("the engine", || site.cluster.text(1, "/servers").find("\"docker\""));
    site.set("ENGINE", path(&daemon.data()));
    site.engine = Some(daemon);
    site
}
