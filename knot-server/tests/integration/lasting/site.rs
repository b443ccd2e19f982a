//! Servers behind an uplink, with the space `dev`.
//!
//! Local spaces keep running while their home restarts. They are isolated, so their ports are not those of the test.

use std::{net::SocketAddr, path::PathBuf, sync::Arc};

use knot_test_support::{
    cluster::TestCluster,
    engine::{have_privileges, have_programs},
    files::path,
    ports::port,
};
use serde_json::{Value, json};

use super::{laptop::Laptop, uplink::Uplink};
use crate::{machine::fixture::write_client, ssh::client::have_ssh};

pub(super) struct Site {
    pub(super) cluster: TestCluster,
    pub(super) uplink: Arc<Uplink>,
    /// The home directory of `dev`.
    pub(super) files: PathBuf,
    /// The public address of each server, which leads through the uplink.
    addresses: Vec<SocketAddr>,
}

impl Site {
    /// Starts servers, and `dev` on the first one. Its template `box` has this startup script.
    /// Returns `None` if one of the `programs` is missing.
    pub(super) fn start(servers: usize, programs: &[&str], script: &str) -> Option<Self> {
        if !have_privileges() || !have_ssh() || !have_programs(programs) {
            return None;
        }
        let addresses =
            Vec::from_iter((0..servers).map(|_| SocketAddr::from(([127, 0, 0, 1], port()))));
        let cluster = TestCluster::start_custom(servers, |n, server| {
            server.set("KNOT_HTTP_URL", format!("http://{}", addresses[n]));
            server.set("KNOT_LOCAL_ISOLATION", "full");
        });
        let uplink = Uplink::start(&cluster, &addresses);
        let template = json!({"name": "box", "platform": "local", "any_port": true, "outgoing": "any", "startup_script": script});
        cluster.apply(0, &template.to_string());
        // The key is for plain `ssh` to a gateway. No laptop offers it unasked.
        let key = write_client(cluster.directory.path(), "");
        cluster.knot(0, &["key", "add", path(&key)]);
        let id = cluster.create_space("dev", "box", 0);
        for n in 0..servers {
            cluster.wait_for(n, &id, "observed", "running");
        }
        cluster.wait_for_servers("all gateways", |server: &Value| server["ssh"].is_string());
        let files = cluster.servers[0].data.join(format!("spaces/{id}/home"));
        Some(Self { cluster, uplink, files, addresses })
    }

    /// Returns a new laptop that has signed in at the n-th server.
    pub(super) fn laptop(&self, name: &str, n: usize, token: &str) -> Laptop {
        Laptop::set_up(self.cluster.path(name), self.addresses[n], token)
    }

    /// Starts a server that has ended, and waits until it is part of the cluster again.
    pub(super) fn run(&mut self, n: usize) {
        self.cluster.run(n);
        self.cluster.wait_until_connected();
        self.cluster.wait_until_ready(n);
    }
}
