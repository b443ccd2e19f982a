//! A team's installation: three servers on machines of their own, behind HAProxy with round robin.

mod desk;

use std::path::{Path, PathBuf};

use reqwest::{Method, RequestBuilder};
use serde_json::Value;

pub use self::desk::{Desk, ROLES, Tool};
use crate::{
    balancer::{Balancer, Product},
    cluster::TestCluster,
    namespaces::Switch,
    wait::{TIMEOUT, eventually},
};

/// Every way to divide three servers: machines with the same number are on the same side.
pub const PARTITIONS: [(&str, [u8; 3]); 4] =
    [("1|23", [0, 1, 1]), ("2|13", [1, 0, 1]), ("3|12", [1, 1, 0]), ("1|2|3", [0, 1, 2])];

/// The servers and the balancer. They are killed on drop, with their spaces.
pub struct Office {
    balancer: Balancer,
    pub cluster: TestCluster,
    knot: PathBuf,
    pub switch: Switch,
}

impl Office {
    /// Starts the cluster for users of the program `knot`, and moves this thread into its network. Returns `None`
    /// without root or HAProxy.
    pub fn open(knot: &Path) -> Option<Self> {
        let switch = Switch::enter()?;
        let cluster = TestCluster::start_custom(3, |n, server| {
            server.place_on(&switch, n);
            server.use_engine("local", None);
            server.set("KNOT_HTTP_TRUSTED_PROXIES", "10.0.0.254");
        });
        let servers = [0, 1, 2].map(|n| cluster.http(n));
        let balancer = Balancer::start(Product::HaProxy, cluster.directory.path(), servers)?;
        let office = Self { balancer, cluster, knot: knot.to_owned(), switch };
        office.apply("name: plain\nplatform: manual\n");
        Some(office)
    }

    /// Begins a request of the admin to one server's API. The server may take long, since many users keep it busy.
    pub fn request(&self, n: usize, method: Method, path: &str) -> RequestBuilder {
        self.cluster.request(n, method, path).timeout(TIMEOUT)
    }

    /// Returns what a server shows to the admin, or null.
    pub fn get(&self, n: usize, path: &str) -> Value {
        self.cluster.send(self.request(n, Method::GET, path)).map_or(Value::Null, |got| got.body)
    }

    /// Applies a template file, and waits until all servers have it.
    pub fn apply(&self, file: &str) {
        let applied = self.cluster.apply(0, file);
        self.wait_for_all(&format!("/templates/{}", applied["template"]["id"].as_str().unwrap()));
    }

    /// Waits until all servers have the resource at this path.
    pub fn wait_for_all(&self, path: &str) {
        eventually(path, || (0..3).all(|n| self.get(n, path)["id"].is_string()).then_some(()));
    }

    /// Divides or heals the network, and waits until each server reaches exactly its own side.
    pub fn partition(&self, sides: [u8; 3]) {
        self.switch.partition(sides);
        let has_noticed = |n: usize| {
            let servers = self.get(n, "/servers");
            let live = servers["servers"].as_array().into_iter().flatten();
            let live = live.filter(|one| one["state"] == "live" && one["platforms"][0].is_string());
            live.count() == sides.iter().filter(|side| **side == sides[n]).count()
        };
        eventually("the servers to notice", || (0..3).all(has_noticed).then_some(()));
    }
}
