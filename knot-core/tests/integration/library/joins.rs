//! Joins that are cut short, and tickets that must not work.

use std::{
    fs,
    path::Path,
    pin::pin,
    sync::OnceLock,
    task::{Context, Waker},
};

use knot_core::{model::Server, prelude::*};

use super::{
    fixture::{Flag, at, check_replicates},
    relay::{Relay, free_address},
};

/// Begins a join, and abandons it as soon as it has stored its keys. Returns that file.
async fn begin_join(directory: &Path, ticket: &Ticket) -> Vec<u8> {
    let mut join = pin!(at(directory).join(ticket));
    loop {
        assert!(join.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        match fs::read(directory.join("joining")) {
            Ok(keys) => return keys,
            Err(_) => tokio::task::yield_now().await,
        }
    }
}

/// Joins, and then leaves only the files that existed at an earlier moment.
async fn join_until(directory: &Path, ticket: &Ticket, files: &[&str]) {
    let keys = begin_join(directory, ticket).await;
    at(directory).join(ticket).await.unwrap().stop().await;
    fs::write(directory.join("joining"), keys).unwrap();
    for file in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        if !files.contains(&file.file_name().to_str().unwrap()) {
            fs::remove_file(file.path()).unwrap();
        }
    }
}

#[tokio::test]
async fn killed_at_each_step_of_a_join() {
    let root = tempfile::tempdir().unwrap();
    let host = at(root.path().join("host")).create().await.unwrap();
    host.all::<Flag>().upsert("dark", |flag| flag.on = true).await.unwrap();
    let after_the_request: [&[&str]; 4] = [
        &["joining"],
        &["joining", "members.json"],
        &["joining", "members.json", "identity"],
        &["members.json", "identity"],
    ];
    for (step, files) in [None].into_iter().chain(after_the_request.map(Some)).enumerate() {
        let (directory, ticket) =
            (root.path().join(step.to_string()), host.invite().await.unwrap());
        match files {
            None => drop(begin_join(&directory, &ticket).await),
            Some(files) => join_until(&directory, &ticket, files).await,
        }
        if !directory.join("identity").exists() {
            assert!(matches!(at(&directory).create().await, Err(Error::JoinInterrupted(_))));
        }
        let node = at(&directory).join(&ticket).await.unwrap();
        assert!(node.all::<Flag>().get("dark").unwrap().on, "step {step}");
        assert_eq!((node.id(), host.members().len()), (ticket.id(), 2));
        assert!(!directory.join("joining").exists());
        check_replicates(&host, &node).await;
        host.remove(node.id()).await.unwrap();
        node.stop().await;
    }
}

#[tokio::test]
async fn a_crash_after_joining_needs_no_new_token() {
    let [first, second] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let host = at(&first).create().await.unwrap();
    join_until(second.path(), &host.invite().await.unwrap(), &["members.json", "identity"]).await;
    // Not even `create` takes the empty database for a new cluster.
    let node = at(&second).listen(free_address()).create().await.unwrap();
    assert_eq!(node.members().len(), 2);
    check_replicates(&host, &node).await;
}

#[tokio::test]
async fn reply_to_a_join_is_lost() {
    let [first, second] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (relay, listen) = (Relay::bind().await, free_address());
    let host = at(&first).listen(listen).advertise(relay.address()).create().await.unwrap();
    let ticket = host.invite().await.unwrap();
    let (replica, first_client) = (host.replica().clone(), OnceLock::new());
    let _relay = relay.forward(listen, move |datagram| {
        let is_admitted = replica.list::<Server>().iter().all(|server| server.key.is_some());
        let is_first = *first_client.get_or_init(|| datagram.client) == datagram.client;
        !(is_first && datagram.is_reply && is_admitted)
    });
    let node = at(&second).name("second").join(ticket).await.unwrap();
    assert_eq!(host.members().len(), 2);
    assert!(host.replica().list::<Server>().iter().all(|server| server.conflicts().count() == 0));
    check_replicates(&host, &node).await;
}

#[tokio::test]
async fn a_ticket_works_without_the_member_that_issued_it() {
    let [first, second, third] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let one = at(&first).create().await.unwrap();
    let two = at(&second).join(one.invite().await.unwrap()).await.unwrap();
    let ticket = one.invite().await.unwrap();
    check_replicates(&one, &two).await;
    assert_eq!(ticket.addresses(), [one.address(), two.address()]);
    one.stop().await;
    let three = at(&third).join(ticket).await.unwrap();
    check_replicates(&two, &three).await;
}

#[tokio::test]
async fn used_revoked_and_foreign_tickets_are_errors() {
    let [first, second, third, other] = [(); 4].map(|()| tempfile::tempdir().unwrap());
    let one = at(&first).create().await.unwrap();
    let (used, revoked) = (one.invite().await.unwrap(), one.invite().await.unwrap());
    assert_eq!(one.invitations(), [used.id(), revoked.id()]);
    one.remove(revoked.id()).await.unwrap();
    at(&second).join(&used).await.unwrap().stop().await;
    for ticket in [&used, &revoked] {
        assert!(matches!(at(&third).join(ticket).await, Err(Error::TicketRejected)));
    }
    let text = used.to_string();
    for text in ["", "nonsense", &text[..text.len() - 4]] {
        assert!(matches!(at(&third).join(text).await, Err(Error::InvalidTicket)));
    }
    assert!(matches!(at(&third).open().await, Err(Error::NoMember(_))));
    at(&third).create().await.unwrap().stop().await;

    let foreign = at(&other).create().await.unwrap().invite().await.unwrap();
    assert!(matches!(at(&second).join(foreign).await, Err(Error::OtherCluster(_))));
}
