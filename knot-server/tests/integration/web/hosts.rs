//! A cluster whose servers have different host names, and so share no cookies.

use serde_json::json;

use crate::e2e::browser::Browser;
use knot_test_support::{
    cluster::{Server, TestCluster},
    wait::eventually,
};

pub(super) const CONNECTED: &str = "document.documentElement.dataset.state === 'connected'";

pub(super) struct Hosts {
    pub(super) cluster: TestCluster,
    /// The password of the admin `maya`.
    pub(super) password: String,
}

impl Hosts {
    pub(super) fn start(count: usize) -> Self {
        Self::start_custom(count, |_, _| ())
    }

    /// Like [`Hosts::start`]. `prepare` can change each server before it joins.
    pub(super) fn start_custom(count: usize, prepare: impl Fn(usize, &mut Server)) -> Self {
        let cluster = TestCluster::start_custom(count, |n, server| {
            prepare(n, server);
            let url = format!("http://{}.localhost:{}", server.name, server.http.port());
            server.set("KNOT_HTTP_URL", url);
        });
        let password = cluster.servers[0].succeed(&["admin", "maya"]).trim().to_owned();
        for n in 0..count {
            eventually("the server to know maya", || {
                cluster.get(n, "/users/maya").status.is_success().then_some(())
            });
        }
        Self { cluster, password }
    }

    pub(super) fn url(&self, n: usize) -> String {
        format!("http://{}.localhost:{}", self.cluster.servers[n].name, self.cluster.http(n).port())
    }

    /// Starts a browser, and signs in at the first server. Returns `None` if none is installed.
    pub(super) fn browser(&self) -> Option<Browser> {
        self.cluster.block_on(async {
            let mut browser = Browser::start().await?;
            browser.sign_in_as(&self.url(0), "maya", &self.password).await;
            Some(browser)
        })
    }

    /// Starts the space `dev` on the last server, and returns its id once all servers know that.
    pub(super) fn space(&self) -> String {
        let home = self.cluster.servers.len() - 1;
        self.cluster.apply(home, "name: shell\ngroups: all\nplatform: local\n");
        let id = self.cluster.create_running_space("dev", home);
        (0..home).for_each(|n| drop(self.cluster.wait_for(n, &id, "observed", "running")));
        id
    }
}

impl Browser {
    /// Waits until the active pane shows a text.
    pub(super) async fn pane_shows(&mut self, text: &str) {
        let screen = "document.querySelector('.pane.active .xterm-rows')";
        self.until(&format!("{screen}.innerText.includes({text:?})")).await;
    }

    /// Types a line into the pane that has the keyboard.
    pub(super) async fn run_in_pane(&mut self, line: &str) {
        self.call("Input.insertText", json!({"text": line})).await;
        self.press_enter().await;
    }

    /// Presses Alt and a key such as `KeyT`, and waits until the active pane is connected.
    pub(super) async fn press_alt(&mut self, code: &str) {
        for kind in ["rawKeyDown", "keyUp"] {
            let key = json!({"type": kind, "code": code, "modifiers": 1});
            self.call("Input.dispatchKeyEvent", key).await;
        }
        self.until(CONNECTED).await;
    }

    /// Waits for these numbers of tabs and panes, and checks the number of shells in the space.
    pub(super) async fn has_layout(&mut self, tabs: usize, panes: usize, shells: usize) {
        self.until(&format!(
            "{CONNECTED} && document.querySelectorAll('#tabs a:not([hidden])').length === {tabs} \
             && document.querySelectorAll('.pane').length === {panes}"
        ))
        .await;
        let list = "fetch(`/api/v1${location.pathname}s`).then((response) => response.json())";
        let list = self.value(list).await;
        assert_eq!(list["terminals"].as_array().unwrap().len(), shells, "{list}");
    }
}
