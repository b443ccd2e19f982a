//! Causes each disaster of `docs/src/recover.md`, and runs the commands of its section. With
//! `--nocapture`, it prints how long they took.

use std::{fs, path::Path, time::Instant};

use knot_core::clock::Timestamp;
use knot_test_support::{
    cluster::TestCluster,
    object_stores::{S3, arguments},
    wait::eventually,
};

use super::Backups as _;
use crate::{availability::runbook::commands, recovery::rewind::moment, three::nomad::SharedNomad};

const PLAN: &str = include_str!("../../../../../docs/src/recover.md");

/// The edit just before [`Disaster::before`].
const LAST_EDIT: &str = "last";

/// A cluster with the space `web` on its last server, and a time when all of it was backed up.
struct Disaster {
    cluster: TestCluster,
    web: String,
    before: Timestamp,
    /// The id of a backup of `web` from that time.
    backup: String,
    /// The store, unless that is a directory.
    s3: Option<S3>,
}

impl Disaster {
    fn prepare(servers: usize) -> Self {
        Self::prepare_in(TestCluster::backed_up(servers), None)
    }

    fn prepare_in(cluster: TestCluster, s3: Option<S3>) -> Self {
        let servers = cluster.servers.len();
        let web = cluster.saved_space(servers - 1);
        cluster.write(0, LAST_EDIT);
        let before = moment();
        cluster.wait_for_cut(0);
        let backups = cluster.get(servers - 1, "/spaces/web/backups").ok();
        let backup = backups["backups"][0]["id"].as_str().unwrap().to_owned();
        Self { cluster, web, before, backup, s3 }
    }

    fn follow(&mut self, heading: &str) {
        let began = Instant::now();
        for (name, command, shown) in commands(PLAN, heading) {
            let n = self.cluster.servers.iter().position(|server| server.name == name).unwrap();
            let command = command.replace("TIME", &self.before.to_string());
            let options = self.s3.iter().flat_map(|s3| arguments(&s3.endpoint));
            let command = command.replace("OPTIONS", &Vec::from_iter(options).join(" "));
            self.run(n, &command.replace("BACKUP", &self.backup), shown);
        }
        println!("RTO {:.1?}: {heading}", began.elapsed());
    }

    fn assert_nothing_lost(&self) {
        assert_eq!(Vec::from_iter(self.cluster.written(0)), [LAST_EDIT]);
        self.cluster.in_web(0, "grep saved notes.txt");
    }

    /// The test takes the part of systemd and of `aws`. Commands that check something are repeated until they
    /// show the text; all others must succeed at once.
    fn run(&mut self, n: usize, line: &str, shown: &str) {
        let words = shlex::split(line).unwrap();
        let mut command = match words[0].as_str() {
            "systemctl" => return self.cluster.run(n),
            "aws" => {
                let bucket = |n: usize| words[n].split('/').nth(2).unwrap();
                return self.s3.as_ref().unwrap().copy(bucket(3), bucket(4));
            }
            "knot" => self.cluster.client(n),
            _ => std::process::Command::new(crate::SERVER),
        };
        command.args(&words[1..]).env("KNOT_DATA", &self.cluster.servers[n].data);
        command.current_dir(self.cluster.directory.path());
        let is_check = ["doctor", "exec", "verify"].iter().any(|check| line.contains(check));
        let mut last = String::new();
        eventually(line, || {
            let output = command.output().unwrap();
            let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            if std::mem::replace(&mut last, text) != last {
                print!("$ {line}\n{last}");
            }
            assert!(
                is_check || (output.status.success() && last.contains(shown)),
                "{line}: {last}"
            );
            last.contains(shown).then_some(())
        });
    }
}

#[test]
fn every_section_has_a_test() {
    for heading in PLAN.lines().filter_map(|line| line.strip_prefix("## ")) {
        assert!(include_str!("plan.rs").contains(&format!(".follow({heading:?})")), "{heading}");
    }
}

#[test]
#[ignore = "slow"]
fn the_spaces_of_a_lost_server_continue_on_their_keepers() {
    let cluster = TestCluster::start_custom(3, |_, server| server.keepers = true);
    let web = cluster.create_running_space("web", 2);
    cluster.in_web(2, "echo saved > notes.txt");
    cluster.knot(2, "backup now web");
    let list = |n| cluster.get(n, "/spaces/web/backups").body;
    eventually("the record of the backup", || (list(0) == list(2)).then_some(()));
    let mut disaster =
        Disaster { cluster, web, before: Timestamp::now(), backup: String::new(), s3: None };
    disaster.cluster.servers[2].lose_machine();
    disaster.follow("Without a store, a server is lost");
}

#[test]
#[ignore = "slow"]
fn a_lost_server_is_restored() {
    let mut disaster = Disaster::prepare(3);
    disaster.cluster.servers[2].lose_machine();
    disaster.follow("A server is lost");
}

#[test]
#[ignore = "slow"]
fn the_spaces_of_a_lost_zone_are_recovered() {
    let mut disaster = Disaster::prepare(3);
    disaster.cluster.servers[1..].iter_mut().for_each(|server| server.lose_machine());
    disaster.cluster.wait_for_doctor(0, "Problem: gamma is offline");
    disaster.follow("A zone is lost");
}

#[test]
#[ignore = "slow"]
fn a_space_outlives_the_only_database() {
    let mut disaster = Disaster::prepare(1);
    let running = disaster.cluster.instances(&disaster.web);
    disaster.cluster.servers[0].lose_database();
    disaster.follow("A database is lost");
    assert_eq!(disaster.cluster.instances(&disaster.web), running);
}

#[test]
#[ignore = "slow"]
fn a_lost_volume_is_restored() {
    let mut disaster = Disaster::prepare(3);
    disaster.cluster.in_web(0, "rm notes.txt");
    disaster.follow("A volume is lost");
}

#[test]
#[ignore = "slow, often"]
fn all_servers_are_restored() {
    let mut disaster = Disaster::prepare(3);
    disaster.cluster.lose_all();
    disaster.follow("All servers are lost");
}

#[test]
#[ignore = "slow"]
fn a_mistake_is_undone() {
    let mut disaster = Disaster::prepare(3);
    disaster.cluster.apply(0, "name: shell\ngroups: all\nplatform: local\ndescription: mistaken\n");
    disaster.run(0, "knot space delete web", "");
    disaster.follow("An operator made a mistake");
    disaster.assert_nothing_lost();
    assert!(!disaster.cluster.text(0, "/templates/shell").contains("mistaken"));
}

#[test]
#[ignore = "slow"]
fn a_corrupted_store_is_filled_again() {
    let mut disaster = Disaster::prepare(3);
    for object in
        ["/base-", "/data/", "/server/"].into_iter().flat_map(|text| disaster.cluster.objects(text))
    {
        fs::write(object, "corrupt").unwrap();
    }
    disaster.cluster.servers[1].try_command(&["drill"]).unwrap_err();
    disaster.follow("The backup store is corrupted");
    disaster.assert_nothing_lost();
}

#[test]
#[ignore = "slow"]
fn a_lost_kit_is_replaced() {
    let mut disaster = Disaster::prepare(3);
    fs::remove_file(disaster.cluster.kit()).unwrap();
    disaster.follow("The recovery kit is lost");
    disaster.assert_nothing_lost();
    disaster.run(0, "knot-server drill --kit new-kit.toml", "of one space");
}

#[test]
#[ignore = "slow"]
fn a_compromised_server_opens_no_later_backup() {
    let mut disaster = Disaster::prepare(3);
    disaster.cluster.kill(2);
    disaster.follow("A server is compromised");
    disaster.run(2, "knot-server backup verify", "needs another key");
}

#[test]
#[ignore = "slow"]
fn nothing_of_an_attack_comes_back() {
    attack(S3::minio);
}

#[test]
#[ignore = "part of .ci/release"]
fn nothing_of_an_attack_comes_back_from_seaweedfs() {
    attack(S3::seaweedfs);
}

/// An intruder damages every object of a locked bucket. After the recovery, the backups move.
fn attack(start: fn(&Path) -> Option<S3>) {
    let directory = tempfile::tempdir().unwrap();
    let Some(s3) = start(directory.path()) else { return };
    let cluster = TestCluster::start();
    s3.create_locked_bucket("backups");
    s3.create_locked_bucket("other");
    cluster.begin_backups_at(&s3.endpoint);
    let mut disaster = Disaster::prepare_in(cluster, Some(s3));
    // `--until` takes whole backups, so it loses edits that none had by then.
    disaster.before = moment();
    disaster.cluster.wait_for_cut(0);
    disaster.cluster.write(0, "intruders");
    disaster.run(0, "knot user create mallory --role admin", "");
    disaster.cluster.in_web(0, "echo encrypted > notes.txt");
    disaster.run(0, "knot backup now web", "");
    disaster.run(0, "knot-server backup now", "");
    disaster.cluster.lose_all();

    // The last series has the intruder's account, and stays readable.
    let s3 = disaster.s3.as_ref().unwrap();
    let keys = s3.keys("backups");
    let last = keys.iter().rfind(|key| key.ends_with("/manifest")).unwrap().replace("manifest", "");
    for (n, key) in keys.iter().enumerate().filter(|(_, key)| !key.starts_with(&last)) {
        let path = format!("backups/{key}");
        if n % 3 != 0 {
            s3.put(&path, "pay");
        }
        if n % 3 != 1 {
            s3.request("DELETE", &path, &[]).unwrap();
        }
        if let Some(repository) = path.strip_suffix("/config") {
            s3.put(&format!("{repository}/index/{}", "f".repeat(64)), "pay");
        }
    }

    let assert_clean = |disaster: &Disaster| {
        disaster.assert_nothing_lost();
        assert!(!disaster.cluster.text(0, "/users").contains("mallory"));
    };
    disaster.follow("Ransomware");
    disaster.run(0, "knot-server restore kit.toml", "Merged");
    assert_clean(&disaster);

    disaster.follow("The backups move to another store");
    disaster.cluster.servers[0].lose_machine();
    let (kit, until) = (disaster.cluster.kit(), disaster.before.to_string());
    let refused = disaster.cluster.servers[0].restore(&kit, &["--all-lost", "--until", &until]);
    assert!(refused.as_ref().unwrap_err().contains("the time of copying"), "{refused:?}");
    disaster.cluster.restore_server(0, &["--all-lost", "--again"]);
    assert_clean(&disaster);
    let old = format!("knot backup get web home/notes.txt - --backup {}", disaster.backup);
    disaster.run(0, &old, "saved");
}

#[test]
#[ignore = "slow"]
fn a_space_on_nomad_keeps_its_csi_volume() {
    let Some(nomad) = SharedNomad::start() else { return };
    let cluster = nomad.start_cluster();
    let lines = "groups: all\nvolumes: {data: {path: /data, size: 1G, kind: 'csi:disks'}}";
    nomad.apply(&cluster, "shell", lines);
    eventually("the template", || {
        cluster.get(2, "/templates/shell").status.is_success().then_some(())
    });
    let web = cluster.create_running_space("web", 2);
    cluster.wait_for(0, &web, "observed", "running");
    let volumes = |cluster: &TestCluster| cluster.get(0, "/volumes?fields=engine_id").ok();
    let before = volumes(&cluster);
    let mut disaster =
        Disaster { cluster, web, before: Timestamp::now(), backup: String::new(), s3: None };
    disaster.cluster.servers[2].lose_machine();
    disaster.follow("Replicated storage under Nomad");
    assert_eq!(volumes(&disaster.cluster), before);
}
