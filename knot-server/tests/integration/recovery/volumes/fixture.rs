//! A cluster with a backup store, and a running space `dev` on its first server.

use std::{
    ops::{Deref, DerefMut},
    path::PathBuf,
};

use knot_test_support::{cluster::TestCluster, user::User, wait::eventually};
use serde_json::Value;

pub(crate) struct Site {
    pub(crate) cluster: TestCluster,
    admin: User,
}

impl Site {
    pub(crate) fn local(servers: usize, template: &str) -> Self {
        Self::start(servers, "[docker]\nenabled = false\n", "local", template)
    }

    pub(crate) fn start(servers: usize, settings: &str, platform: &str, template: &str) -> Self {
        let cluster =
            TestCluster::start_custom(servers, |_, server| server.settings = settings.to_owned());
        cluster.set_up_store();
        let site = Self::of(cluster);
        if template.contains("network: host") {
            site.cluster.allow(0, "network:host");
        }
        // Backups of changes would race with those that a test requests.
        let backup = if template.contains("backup:") { "" } else { "backup: {interval: 1d}" };
        site.cluster.apply(
            0,
            &format!("name: box\nplatform: {platform}\npersist: volumes\n{backup}\n{template}\n"),
        );
        eventually("the engine", || {
            site.try_knot("space create dev --template box --server alpha").ok()
        });
        site.knot("space start dev");
        site
    }

    /// Returns a site without a space, whose admin works in the cluster's directory.
    pub(crate) fn of(cluster: TestCluster) -> Self {
        let mut admin = cluster.user(0).at_home(cluster.path(""));
        // A command may wait while a transfer is retried for minutes.
        admin.limit *= 5;
        Self { cluster, admin }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.cluster.path(name)
    }

    /// Returns the backups of `dev`, without the files that it has set aside.
    pub(crate) fn backups(&self) -> Vec<Value> {
        let list = self.cluster.get(self.through, "/spaces/dev/backups").ok();
        let all = list["backups"].as_array().unwrap().iter();
        all.filter(|one| one["set_aside"].is_null()).cloned().collect()
    }

    /// Returns the newest backup with a reason, as soon as there is one.
    pub(crate) fn wait_for_backup(&self, reason: &str) -> Value {
        let find = || self.backups().into_iter().find(|backup| backup["reason"] == reason);
        eventually(&format!("a backup with the reason {reason}"), find)
    }
}

/// Returns each volume and home directory in a list of backups that was set aside, newest first. `set` is its row.
pub(crate) fn set_aside(list: &Value) -> Vec<Value> {
    let mut all = Vec::new();
    for row in list["backups"].as_array().unwrap() {
        for mut volume in row["set_aside"]["volumes"].as_array().cloned().unwrap_or_default() {
            volume["set"] = row.clone();
            all.push(volume);
        }
    }
    all
}

impl Deref for Site {
    type Target = User;

    fn deref(&self) -> &User {
        &self.admin
    }
}

impl DerefMut for Site {
    fn deref_mut(&mut self) -> &mut User {
        &mut self.admin
    }
}
