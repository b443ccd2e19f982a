//! Both ends with their tasks, on a clock that skips ahead.

use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

use knot_protocol::agent::Open;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, duplex, split},
    task::JoinHandle,
    time::{Instant, sleep},
};

use super::*;

const PATIENCE: Duration = Duration::from_secs(600);

/// Links the agent's end. Aborting the task closes the link.
fn link(agent: &Stream) -> (Link, JoinHandle<Result<(), String>>) {
    let (near, far) = duplex(1_000);
    let [near, far] = [near, far].map(split).map(|(reader, writer)| Link::new(reader, writer));
    (near, tokio::spawn(agent.carry(far)))
}

/// Starts an agent's end that sends back what it reads.
fn echo() -> Stream {
    let (agent, mut reader, mut writer) = Stream::agent(&Budget::new(0));
    let (watched, opened) = (agent.clone(), agent.clone());
    tokio::spawn(async move { watched.watch(PATIENCE).await });
    tokio::spawn(async move {
        assert_eq!(opened.opened().await, Some(Open::Sftp));
        tokio::io::copy(&mut reader, &mut writer).await
    });
    agent
}

#[tokio::test(start_paused = true)]
async fn a_stream_continues_after_closed_and_silent_links_and_an_outage() {
    let agent = echo();
    let (client, mut reader, mut writer) = Stream::client(Open::Sftp, &Budget::new(0));
    let (first, task) = link(&agent);
    let (task, is_down) = (RefCell::new(task), Cell::new(false));
    let dial = |_| {
        let dialled = (!is_down.get()).then(|| link(&agent));
        let link = dialled.map(|(link, carried)| (link, task.replace(carried)).0);
        std::future::ready(link.ok_or(Redial::Later("down".to_owned())))
    };
    let program = async {
        let mut exchange = async |byte| {
            let (sent, mut received) = (vec![byte; 100_000], vec![0; 100_000]);
            writer.write_all(&sent).await.unwrap();
            task.borrow().abort();
            reader.read_exact(&mut received).await.unwrap();
            assert!(received == sent);
        };
        exchange(1).await;
        is_down.set(true);
        let returned = async {
            sleep(PATIENCE / 2).await;
            assert!(agent.waited().is_some() && client.waited().is_some());
            is_down.set(false);
        };
        tokio::join!(exchange(2), returned);
        sleep(2 * PATIENCE).await;
        assert_eq!((agent.waited(), client.waited()), (None, None), "an idle stream is alive");
        exchange(3).await;
        drop((reader, writer));
    };
    tokio::join!(keep(&client, first, PATIENCE, dial), program);
    agent.over().await;
    assert_eq!((agent.interruption(), client.interruption()), (None, None));

    // The other end of this link stays open, and says nothing.
    let (agent, (near, _far)) = (echo(), duplex(1_000));
    let (client, mut reader, mut writer) = Stream::client(Open::Sftp, &Budget::new(0));
    let (near_reader, near_writer) = split(near);
    let dial = |_| std::future::ready(Ok(link(&agent).0));
    writer.write_all(b"once").await.unwrap();
    drop(writer);
    keep(&client, Link::new(near_reader, near_writer), PATIENCE, dial).await;
    let mut echoed = Vec::new();
    reader.read_to_end(&mut echoed).await.unwrap();
    assert_eq!(echoed, b"once");
}

#[tokio::test(start_paused = true)]
async fn both_ends_give_up_and_the_client_says_why() {
    for (failure, message) in [
        (
            Redial::Later("no server".to_owned()),
            "no connection for 600 s; the last failure: no server",
        ),
        (Redial::Never("the space was stopped".to_owned()), "the space was stopped"),
    ] {
        let (agent, began) = (echo(), Instant::now());
        let (client, mut reader, mut writer) = Stream::client(Open::Sftp, &Budget::new(0));
        let (first, task) = link(&agent);
        let program = async {
            writer.write_all(b"x").await.unwrap();
            assert_eq!(reader.read_u8().await.unwrap(), b'x');
            task.abort();
            assert_eq!(reader.read_u8().await.unwrap_err().to_string(), message);
        };
        let dial = |_| std::future::ready(Err(failure.clone()));
        tokio::join!(keep(&client, first, PATIENCE, dial), program);
        agent.over().await;
        assert!(agent.interruption().is_some() && began.elapsed() >= PATIENCE - stream::TICK);
    }
}
