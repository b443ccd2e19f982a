//! The pulse, from which a home learns that no file can have changed.

use knot_protocol::{
    agent::{
        Answer, Open,
        files::{Pulse, Request},
    },
    wire::{MAX_AGENT_FRAME, read_frame},
};
use rustix::process::{Pid, Signal, kill_process};
use uuid::Uuid;

use crate::fixture::{Link, connected_agent, open, run, shell, until, within};

pub(crate) async fn pulse(link: &Link) -> Pulse {
    let trees = Open::Files { request: Request::Trees, scope: Default::default() };
    let (_send, mut reply) = open(&link.connection, &trees).await;
    let _: Answer = read_frame(&mut reply, MAX_AGENT_FRAME).await.unwrap().unwrap();
    let _: Vec<Uuid> = read_frame(&mut reply, MAX_AGENT_FRAME).await.unwrap().unwrap();
    read_frame(&mut reply, MAX_AGENT_FRAME).await.unwrap().unwrap()
}

async fn steady_mark(link: &Link) -> u64 {
    let steady = async {
        loop {
            let (first, second) = (pulse(link).await.mark, pulse(link).await.mark);
            if let Some(found) = first.filter(|_| first == second) {
                return found;
            }
        }
    };
    within("two equal marks", steady).await
}

#[tokio::test]
async fn the_mark_stays_until_a_program_runs_or_a_client_comes() {
    let (_server, _agent, link) = connected_agent().await;
    let directory = tempfile::tempdir().unwrap();
    let script = format!(
        "cd {}; trap '' HUP; (trap ': > note' USR1; sleep 60 & : > ready; wait; wait) > /dev/null 2>&1 & echo $!",
        directory.path().display()
    );
    let output = String::from_utf8(run(&link, &shell(&script)).await.output).unwrap();
    let writer = Pid::from_raw(output.trim().parse().unwrap()).unwrap();
    until("the writer to wait", || directory.path().join("ready").exists()).await;
    let asleep = steady_mark(&link).await;

    kill_process(writer, Signal::USR1).unwrap();
    until("the write", || directory.path().join("note").exists()).await;
    let written = steady_mark(&link).await;
    assert_ne!(written, asleep);

    let (_send, mut reply) = open(&link.connection, &Open::Sftp).await;
    let _: Answer = read_frame(&mut reply, MAX_AGENT_FRAME).await.unwrap().unwrap();
    assert_ne!(steady_mark(&link).await, written);
}
