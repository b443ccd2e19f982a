//! Redis with Sentinel, and as a cluster.

use super::Replicated;
use crate::{
    PASSWORD,
    process::{Port, hosts, wait_until},
    redis::Redis,
};

/// A Redis master, a replica and three sentinels.
#[derive(Debug)]
pub struct RedisSentinel {
    master: Redis,
    replica: Redis,
    sentinels: Vec<Redis>,
}

impl RedisSentinel {
    /// Starts all servers.
    pub fn start() -> Option<Self> {
        let master = Redis::start()?;
        let replica = Redis::start_with(&format!("replicaof 127.0.0.1 {}", master.port()))?;
        wait_for_replica(&replica);
        let configuration = format!(
            "sentinel monitor knot 127.0.0.1 {} 2
             sentinel auth-pass knot {PASSWORD}
             sentinel down-after-milliseconds knot 2000
             sentinel failover-timeout knot 3000",
            master.port()
        );
        let sentinels = (0..3).map(|_| Redis::launch(&configuration, &["--sentinel"]));
        let sentinels: Vec<_> = sentinels.collect::<Option<_>>()?;
        for sentinel in &sentinels {
            wait_until("the sentinel knows all servers", || {
                sentinel.command("INFO sentinel").contains("slaves=1,sentinels=3")
            });
        }
        Some(Self { master, replica, sentinels })
    }

    /// Stops the replication, so that a failover loses all later commits.
    pub fn lag(&self) {
        self.replica.command("CONFIG SET masterauth wrong");
        self.replica.command("CLIENT KILL TYPE master");
    }
}

impl Replicated for RedisSentinel {
    fn url(&self) -> String {
        let hosts = hosts(self.sentinels.iter().map(Redis::port));
        format!("redis+sentinel://:{PASSWORD}@{hosts}/knot")
    }

    fn fail_over(&mut self) {
        self.master.kill();
    }
}

/// A Redis cluster of three masters. The first holds nearly all slots, and has a replica.
#[derive(Debug)]
pub struct RedisCluster {
    nodes: Vec<Redis>,
    _bus_ports: [Port; 4],
}

impl RedisCluster {
    /// Starts the nodes.
    pub fn start() -> Option<Self> {
        let bus_ports = [(); 4].map(|()| Port::reserve());
        let nodes: Vec<_> = bus_ports.iter().map(Self::start_node).collect::<Option<_>>()?;
        for (node, slots) in nodes.iter().zip(["2 16383", "0 0", "1 1"]) {
            node.command(&format!("CLUSTER ADDSLOTSRANGE {slots}"));
        }
        for (index, (node, bus)) in nodes.iter().zip(&bus_ports).enumerate() {
            for earlier in &nodes[..index] {
                earlier.command(&format!(
                    "CLUSTER MEET 127.0.0.1 {} {}",
                    node.port(),
                    bus.number()
                ));
            }
        }
        let replicate = format!("CLUSTER REPLICATE {}", nodes[0].command("CLUSTER MYID"));
        wait_until("the replica knows its master", || nodes[3].try_command(&replicate).is_ok());
        wait_for_replica(&nodes[3]);
        for node in &nodes {
            wait_until("the node knows the cluster", || {
                node.command("CLUSTER INFO").contains("cluster_state:ok")
                    && node.command("CLUSTER NODES").contains("slave")
            });
        }
        Some(Self { nodes, _bus_ports: bus_ports })
    }

    fn start_node(bus: &Port) -> Option<Redis> {
        Redis::start_with(&format!(
            "cluster-enabled yes
             cluster-port {}
             cluster-node-timeout 2000
             cluster-replica-validity-factor 0",
            bus.number()
        ))
    }
}

impl Replicated for RedisCluster {
    /// The URL names only the other masters, so a store must follow their redirections.
    fn url(&self) -> String {
        format!("redis+cluster://:{PASSWORD}@{}", hosts(self.nodes[1..3].iter().map(Redis::port)))
    }

    fn fail_over(&mut self) {
        self.nodes[0].kill();
    }
}

fn wait_for_replica(replica: &Redis) {
    wait_until("the replica is synchronised", || {
        replica.command("INFO replication").contains("master_link_status:up")
    });
}
