//! Process 1 of a container: reaps orphans, and loses no exit status of its own children.
//!
//! This test has its own binary, because it waits for every child of its process.

use std::{
    io::Read as _,
    os::unix::process::CommandExt as _,
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

use knot_agent::children::Children;
use knot_protocol::agent::Exit;
use tokio::time::{sleep, timeout};

fn shell(script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", script]);
    command
}

#[tokio::test(flavor = "current_thread")]
async fn orphans_are_reaped_and_statuses_reach_their_owners() {
    // Make this process inherit the orphans below it, as process 1 does.
    rustix::process::set_child_subreaper(Some(rustix::process::getpid())).unwrap();
    let children = Children::default();
    let reaper = tokio::spawn({
        let children = children.clone();
        async move { children.reap().await }
    });
    let mut started = Vec::new();
    for status in 0..20 {
        // The orphan ends after its parent. Its process id is printed first.
        let script = format!("(read x; exit 99) </dev/null & echo $!; exit {status}");
        let mut command = shell(&script);
        command.process_group(0).stdin(Stdio::null()).stdout(Stdio::piped());
        let (child, pipes) = children.spawn(&mut command).unwrap();
        started.push((status, child, pipes));
    }
    let limit = Duration::from_secs(60);
    for (status, mut child, pipes) in started {
        assert_eq!(timeout(limit, child.ended()).await.unwrap(), Exit::Code(status));
        let mut orphan = String::new();
        pipes.stdout.unwrap().read_to_string(&mut orphan).unwrap();
        let orphan = PathBuf::from("/proc").join(orphan.trim());
        timeout(limit, async {
            while orphan.exists() {
                sleep(Duration::from_millis(5)).await;
            }
        })
        .await
        .unwrap();
    }
    reaper.abort();
}
