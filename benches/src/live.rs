//! A burst of live entries on one of three nodes, compared with as many keys of chitchat.

#[path = "../chitchat/src/load.rs"]
mod load;

use std::{
    env,
    path::PathBuf,
    time::{Duration, Instant},
};

use knot_core::prelude::*;
use load::{ENTRIES, NODES, TIMEOUT};
use serde::{Deserialize, Serialize};
use tokio::{
    process::Command,
    time::{sleep, timeout},
};

use crate::{
    BenchResult,
    figures::Times,
    table::{self, Aim},
};

const ROUNDS: usize = 5;
/// chitchat's gossip intervals, in milliseconds: those of the two configurations in its own tests.
const INTERVALS: [u64; 2] = [1_000, 50];

#[derive(Serialize, Deserialize)]
struct Instance(String);

impl LiveValue for Instance {
    const KIND: &'static str = "instance";
}

pub(crate) async fn measure() -> BenchResult<()> {
    println!("{ENTRIES} live entries of 200 bytes from one of {NODES} nodes, on loopback");
    let Some(chitchat) = build_chitchat().await else {
        println!("  skipped: cargo cannot build benches/chitchat");
        return Ok(());
    };
    let mut ours = Times::default();
    let mut theirs = INTERVALS.map(|interval| (interval, Times::default()));
    for _ in 0..ROUNDS {
        ours.push(timeout(TIMEOUT, round()).await??);
        for (interval, times) in &mut theirs {
            let output = Command::new(&chitchat).arg(interval.to_string()).output().await?;
            if !output.status.success() {
                return Err(format!(
                    "chitchat failed: {}",
                    String::from_utf8_lossy(&output.stderr)
                )
                .into());
            }
            times.push(Duration::from_micros(String::from_utf8(output.stdout)?.trim().parse()?));
        }
    }
    for (interval, times) in theirs {
        let peer = format!("chitchat, gossip every {interval} ms");
        table::times(
            "5,000 live entries reach three nodes",
            ours.median(),
            (peer.as_str(), times.median()),
            Aim::AtMost(0.5),
        );
    }
    Ok(())
}

/// Builds chitchat's side next to this program, and returns its path.
async fn build_chitchat() -> Option<PathBuf> {
    let target = env::current_exe().ok()?.with_file_name("chitchat");
    let mut cargo = Command::new("cargo");
    cargo.args(["build", "--quiet", "--release", "--locked", "--target-dir"]).arg(&target);
    cargo.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/chitchat"));
    cargo.status().await.ok()?.success().then(|| target.join("release/knot-benches-chitchat"))
}

/// Starts a cluster, and returns the time until watches on the other nodes have reported every entry.
async fn round() -> BenchResult<Duration> {
    let directory = tempfile::tempdir()?;
    let at = |n: usize| Node::at(directory.path().join(n.to_string())).listen("127.0.0.1:0");
    let (owner, mut others) = (at(0).create().await?, Vec::new());
    for n in 1..NODES {
        others.push(at(n).join(owner.invite().await?).await?);
    }
    while owner.net().links().linked().len() < others.len() {
        sleep(Duration::from_millis(10)).await;
    }
    let watches = Vec::from_iter(others.iter().map(|node| node.live::<Instance>().watch()));
    let (live, entries) = (owner.live::<Instance>(), load::entries());
    let began = Instant::now();
    for (key, value) in entries {
        live.set(key, &Instance(value))?.keep();
    }
    for mut watch in watches {
        for _ in 0..ENTRIES {
            watch.recv().await.ok_or("a node has stopped")?;
        }
    }
    let took = began.elapsed();
    for node in others.into_iter().chain([owner]) {
        if node.live::<Instance>().list().len() != ENTRIES {
            return Err("a node lacks some live entries".into());
        }
        node.stop().await;
    }
    Ok(took)
}
