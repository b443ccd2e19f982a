//! Sets keys on one node of chitchat, and prints the microseconds until all nodes have them.
//!
//! The argument is the gossip interval in milliseconds.

mod load;

use std::{
    error::Error,
    net::UdpSocket,
    time::{Duration, Instant},
};

use chitchat::{
    Chitchat, ChitchatConfig, ChitchatHandle, ChitchatId, ProtocolVersion, spawn_chitchat,
    transport::UdpTransport,
};
use load::{ENTRIES, NODES, TIMEOUT};
use tokio::time::{sleep, timeout};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let interval = std::env::args().nth(1).ok_or("expected the gossip interval in milliseconds")?;
    let gossip_interval = Duration::from_millis(interval.parse()?);
    let (mut nodes, mut addresses) = (Vec::new(), Vec::<String>::new());
    for n in 0..NODES {
        let address = UdpSocket::bind("127.0.0.1:0")?.local_addr()?;
        let config = ChitchatConfig {
            chitchat_id: ChitchatId::new(format!("node-{n}"), 0, address),
            cluster_id: "benchmark".to_owned(),
            gossip_interval,
            listen_addr: address,
            seed_nodes: addresses.clone(),
            failure_detector_config: Default::default(),
            marked_for_deletion_grace_period: TIMEOUT,
            catchup_callback: None,
            extra_liveness_predicate: None,
            protocol_version: ProtocolVersion::V1,
        };
        nodes.push(spawn_chitchat(config, Vec::new(), &UdpTransport).await?);
        addresses.push(address.to_string());
    }
    timeout(TIMEOUT, until(&nodes, |node| node.live_nodes().count() == NODES)).await?;
    // That wait has ended with a round of gossip. On average, a write comes halfway between two.
    sleep(gossip_interval / 2).await;

    let (owner, entries) = (nodes.first().ok_or("no node")?, load::entries());
    let began = Instant::now();
    owner
        .with_chitchat(|node| {
            entries.iter().for_each(|(key, value)| node.self_node_state().set(key, value))
        })
        .await;
    let has_all = |node: &Chitchat| {
        node.node_state(owner.chitchat_id()).is_some_and(|state| state.num_key_values() == ENTRIES)
    };
    timeout(TIMEOUT, until(&nodes, has_all)).await?;
    println!("{}", began.elapsed().as_micros());
    Ok(())
}

/// Waits until a condition has held on each node.
async fn until(nodes: &[ChitchatHandle], condition: impl Fn(&Chitchat) -> bool) {
    for node in nodes {
        while !node.with_chitchat(|node| condition(node)).await {
            sleep(Duration::from_millis(1)).await;
        }
    }
}
