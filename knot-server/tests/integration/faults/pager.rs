//! A webhook on the switch of a test, which remembers the alarms of a cluster.

use std::{collections::BTreeMap, sync::Arc};

use axum::{Router, routing::post};
use knot_test_support::{cluster::TestCluster, wait::eventually};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::net::TcpListener;

pub(super) struct Pager {
    /// Other paths than `/` accept messages, and forget them.
    pub(super) url: String,
    alarms: Arc<Mutex<Vec<Value>>>,
}

impl Pager {
    /// Starts the webhook, and makes it a channel without a delay on all servers.
    pub(super) fn start(cluster: &TestCluster) -> Self {
        let listener = cluster.block_on(TcpListener::bind("10.0.0.254:0")).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let alarms = Arc::<Mutex<Vec<Value>>>::default();
        let received = Arc::clone(&alarms);
        let receive = async move |body: String| {
            let message: Value = serde_json::from_str(&body).unwrap();
            received.lock().extend_from_slice(message["alarms"].as_array().unwrap());
        };
        let router: Router = Router::new().route("/", post(receive)).fallback(|| async {});
        cluster.runtime.spawn(axum::serve(listener, router).into_future());
        cluster.knot(0, &format!("channel set pager webhook {url} --delay 0"));
        eventually("all servers to know the channel", || {
            let knows = |n| cluster.text(n, "/channels").contains("pager");
            (0..cluster.servers.len()).all(knows).then_some(())
        });
        Self { url, alarms }
    }

    /// Returns the keys of the alarms that are not resolved.
    pub(super) fn raised(&self) -> Vec<String> {
        let mut last = BTreeMap::new();
        for alarm in self.alarms.lock().iter() {
            last.insert(alarm["key"].as_str().unwrap().to_owned(), alarm["state"] != "resolved");
        }
        last.retain(|_, is_raised| *is_raised);
        last.into_keys().collect()
    }

    /// Returns all alarms so far, oldest first.
    pub(super) fn history(&self) -> Vec<Value> {
        self.alarms.lock().clone()
    }
}
