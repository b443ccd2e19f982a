//! Nodes that are silent, dead and drained. The test has a Nomad of its own.

use knot_test_support::nomad::{Nomad, patiently};
use serde_json::json;

use super::wait_for_doctor;
use crate::{
    e2e::browser::Browser, recovery::volumes::fixture::Site, three::nomad::wait_for_cause,
};

/// The space `dev` has a CSI volume, and `pet` a host volume. Both begin on node 0.
struct Scene {
    site: Site,
    dev: String,
    pet: String,
    nomad: Nomad,
}

impl Scene {
    fn start() -> Option<Self> {
        let nomad = Nomad::start()?;
        let allow_node = |word: &str| {
            let path = nomad.node_path(1) + "/eligibility";
            nomad.send("POST", &path, &json!({ "Eligibility": word }));
        };
        allow_node("ineligible");
        let base = format!("image: {}\nnetwork: host\n", nomad.image("user"));
        let csi = format!("{base}volumes: {{data: {{path: /data, kind: 'csi:disks'}}}}");
        let site = Site::start(1, &nomad.settings(), "nomad", &csi);
        let host = "name: host\nplatform: nomad\nbackup: {interval: 1d}\nvolumes: {data: /data}\n";
        site.cluster.apply(0, &format!("{host}{base}"));
        site.knot("space create pet --template host --start");
        allow_node("eligible");
        let [dev, pet] = ["dev", "pet"].map(|name| {
            site.shell(name, "echo kept > /data/note; touch /tmp/first-container");
            site.cluster.space(0, name)["id"].as_str().unwrap().to_owned()
        });
        site.knot("backup now pet");
        assert_eq!([&dev, &pet].map(|id| nomad.node_of(id)), [0, 0]);
        Some(Self { site, dev, pet, nomad })
    }

    /// Waits until this generation of `dev` runs, and checks its node and its file.
    #[track_caller]
    fn assert_continues(&self, generation: &str, node: usize) {
        self.site.cluster.wait_for(0, "dev", "generation", generation);
        self.site.cluster.wait_for(0, "dev", "observed", "running");
        assert_eq!(self.nomad.node_of(&self.dev), node);
        assert_eq!(self.nomad.containers(&self.dev).len(), 1);
        assert_eq!(self.site.shell("dev", "cat /data/note"), "kept\n");
    }

    /// Returns Nomad's id of the volume of `dev`.
    fn volume(&self) -> String {
        self.nomad.get("volumes?type=csi&namespace=knot")[0]["Name"].as_str().unwrap().to_owned()
    }

    /// Detaches that volume in the storage system.
    fn detach(&self) {
        let file = self.nomad.directory.join(format!("disks/{}.node", self.volume()));
        std::fs::remove_file(file).unwrap();
    }

    /// Starts a client again, and waits until it can run spaces with CSI volumes.
    fn bring_back(&self, node: usize) {
        self.nomad.command(&format!("start {node}"));
        patiently("the node and its plugin", || {
            let nodes = self.nomad.get("nodes");
            let ready = nodes.as_array().unwrap().iter().filter(|node| node["Status"] == "ready");
            let has_plugin = || {
                let details = self.nomad.get(&self.nomad.node_path(node));
                let plugin = &details["CSINodePlugins"]["disks"];
                // A client that returns may still report its old plugin, which Nomad has given up.
                let is_current = |id| {
                    let allocation = self.nomad.get(&format!("allocation/{id}"));
                    allocation["DesiredStatus"] == "run" && allocation["ClientStatus"] == "running"
                };
                plugin["Healthy"] == true && plugin["AllocID"].as_str().is_some_and(is_current)
            };
            (ready.count() == 2 && has_plugin()).then_some(())
        });
    }

    fn silence_is_harmless(&self) {
        let Self { site, nomad, .. } = self;
        nomad.command("silence 0");
        wait_for_cause(&site.cluster, 0, "dev", "running", "does not respond to Nomad");
        let command = format!("space recover --node {}", nomad.node(0));
        wait_for_doctor(&site.cluster, &["2 spaces on it cannot stop", &command]);
        assert!(site.refused(&command).contains("is not dead"));
        self.assert_continues("1.1", 0);
        self.bring_back(0);
        patiently("the notice to end", || {
            site.cluster.space(0, "dev")["cause"].is_null().then_some(())
        });
        self.assert_continues("1.1", 0);
        site.shell("dev", "test -e /tmp/first-container");
        site.shell("pet", "test -e /tmp/first-container");
    }

    /// The restart begins before Nomad has noticed the silence. Later, Nomad collects its garbage.
    fn a_restart_waits_for_a_silent_node(&self) {
        let Self { site, nomad, .. } = self;
        nomad.command("silence 0");
        site.cluster.restart_space(0, "dev").ok();
        wait_for_cause(&site.cluster, 0, "dev", "stopping", "does not respond");
        let is_silent = || nomad.get(&nomad.node_path(0))["Status"] != "ready";
        patiently("Nomad to notice", || is_silent().then_some(()));
        nomad.send("PUT", "system/gc", &json!({}));
        let wishes =
            nomad.allocations(&self.dev).into_iter().map(|one| one["DesiredStatus"].clone());
        assert_eq!(wishes.collect::<Vec<_>>(), ["run"], "Nomad would forget a stopped allocation");
        assert_eq!(nomad.containers(&self.dev).len(), 1);
    }

    fn a_command_recovers_a_dead_node(&self) {
        let Self { site, nomad, .. } = self;
        nomad.command("crash 0");
        let command = format!("space recover --node {}", nomad.node(0));
        let plan = patiently("the agents to be gone", || {
            site.try_knot(&format!("{command} --dry-run")).ok()
        });
        assert!(plan.contains("restarts with its volumes"), "{plan}");
        assert!(plan.contains(&format!("volume 0001-{} of plugin disks", self.volume())), "{plan}");
        self.detach();
        assert!(site.refused(&command).contains("failed for 1 of 2 spaces"));
        assert_eq!(site.cluster.space(0, "dev")["observed"], "running");
        self.assert_continues("1.2", 1);
        wait_for_cause(&site.cluster, 0, "pet", "failed", "`knot backup restore`");
        site.knot("backup restore pet");
        assert_eq!(site.shell("pet", "cat /data/note"), "kept\n");
        assert_eq!(nomad.node_of(&self.pet), 1);
        self.bring_back(0);
    }

    fn a_drain_moves_what_can_move(&self) {
        let Self { site, nomad, .. } = self;
        let drain = |seconds: u64| {
            let spec = json!({ "Deadline": seconds * 1_000_000_000, "IgnoreSystemJobs": true });
            nomad.send("POST", &(nomad.node_path(1) + "/drain"), &json!({ "DrainSpec": spec }));
        };
        drain(3_600);
        wait_for_cause(&site.cluster, 0, "dev", "running", "is being drained");
        drain(1);
        self.assert_continues("1.3", 0);
        wait_for_cause(&site.cluster, 0, "dev", "running", "restarted because Nomad drained");
        wait_for_cause(&site.cluster, 0, "pet", "failed", "drained");
        let undo = json!({ "DrainSpec": null, "MarkEligible": true });
        nomad.send("POST", &(nomad.node_path(1) + "/drain"), &undo);
    }

    fn a_button_recovers_a_dead_node(&self) {
        let Self { site: site @ Site { cluster, .. }, nomad, .. } = self;
        nomad.command("crash 0");
        let dry_run = format!("space recover --node {} --dry-run", nomad.node(0));
        patiently("the node to be dead", || site.try_knot(&dry_run).ok());
        let password = cluster.servers[0].succeed(&["admin", "operator"]);
        let clicked = cluster.block_on(async {
            let mut browser = Browser::start().await?;
            let page = format!("http://{}/servers", cluster.http(0));
            browser.sign_in_as(&page, "operator", password.trim()).await;
            browser.loaded("[data-ask=ask-give-up]").await;
            browser.click("[data-ask=ask-give-up] button").await;
            browser.loaded("#ask-give-up[open]").await;
            browser.click("#ask-give-up [value=go]").await;
            browser.until("!document.querySelector('[data-ask=ask-give-up]')").await;
            Some(())
        });
        if clicked.is_some() {
            let step = format!("detach volume 0001-{}", self.volume());
            patiently("the space to name the step", || {
                cluster.space(0, "dev")["cause"].as_str()?.contains(&step).then_some(())
            });
            wait_for_doctor(cluster, &["still waits for CSI volumes", &step]);
            self.detach();
            self.assert_continues("1.4", 1);
        }
    }
}

#[test]
#[ignore = "slow"]
fn spaces_survive_silent_dead_and_drained_nodes() {
    let Some(scene) = Scene::start() else { return };
    scene.silence_is_harmless();
    scene.a_restart_waits_for_a_silent_node();
    scene.a_command_recovers_a_dead_node();
    scene.a_drain_moves_what_can_move();
    scene.a_button_recovers_a_dead_node();
}
