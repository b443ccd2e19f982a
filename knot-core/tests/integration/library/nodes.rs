//! Nodes that restart, move and are removed, and settings that cannot work.

use std::fs;

use knot_core::{prelude::*, replica::EditError};
use tempfile::TempDir;

use super::{
    fixture::{Flag, at, check_replicates, until},
    relay::free_address,
};
use crate::cluster::fixture::TIMEOUT;

async fn pair() -> ([TempDir; 2], Node, Node) {
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let one = at(&directories[0]).name("one").create().await.unwrap();
    let two = at(&directories[1]).name("two").join(one.invite().await.unwrap()).await.unwrap();
    (directories, one, two)
}

fn address_of(name: &str, at: &Node) -> String {
    at.members().into_iter().find(|member| member.name == name).unwrap().address
}

#[tokio::test]
async fn restart_on_another_address() {
    let ([first, second], one, two) = pair().await;
    let (id, moved) = (two.id(), free_address());
    two.stop().await;
    let two = at(&second).listen(moved).open().await.unwrap();
    assert_eq!(two.id(), id);
    until("one learns the address", || address_of("two", &one) == moved.to_string()).await;

    // The other one moves too, and can only find the first at its new address.
    one.stop().await;
    let one = at(&first).listen(free_address()).create().await.unwrap();
    check_replicates(&one, &two).await;

    // Both move at once.
    tokio::join!(one.stop(), two.stop());
    let one = at(&first).listen(free_address()).open().await.unwrap();
    let two = at(&second).listen(free_address()).open().await.unwrap();
    assert_eq!(two.connect(one.address()).await.unwrap(), one.id());
    check_replicates(&one, &two).await;
}

#[tokio::test]
async fn a_node_restarts_alone_with_its_data_and_its_port() {
    let ([_first, second], one, two) = pair().await;
    let saved = one.all::<Flag>().upsert("dark", |flag| flag.on = true).await.unwrap();
    one.durable_on(&saved, 2, TIMEOUT).await.unwrap();
    assert!(matches!(at(&second).open().await, Err(Error::InUse(_))));
    let address = two.address().to_owned();
    tokio::join!(one.stop(), two.stop());
    let two = at(&second).open().await.unwrap();
    assert!(two.all::<Flag>().get("dark").unwrap().on);
    assert_eq!(two.address(), address);
}

#[tokio::test]
async fn a_removed_node_accepts_no_edit_even_after_a_restart() {
    let ([_first, second], one, two) = pair().await;
    assert!(matches!(one.remove(one.id()).await, Err(Error::NotRemovable(_))));
    one.remove(two.id()).await.unwrap();
    assert_eq!(one.members().len(), 1);
    until("two learns of its removal", || two.is_removed()).await;
    tokio::join!(one.stop(), two.stop());
    let two = at(&second).open().await.unwrap();
    let refused = two.all::<Flag>().upsert("dark", |flag| flag.on = true).await;
    assert!(matches!(refused, Err(Error::Edit(EditError::Removed))));
}

#[tokio::test]
async fn mistakes_are_errors_that_name_no_command_of_knot() {
    let directory = tempfile::tempdir().unwrap();
    let mut errors = vec![
        (Node::at(&directory).create().await, "expected `listen("),
        (at(&directory).listen("0.0.0.0:7400").create().await, "cannot dial a wildcard"),
        (at(&directory).listen("[::]:7400").create().await, "cannot dial a wildcard"),
        (at(&directory).advertise("0.0.0.0:7400").create().await, "that other nodes can dial"),
        (at(&directory).advertise("host").create().await, "that other nodes can dial"),
        (at(&directory).open().await, "no member in"),
        (at(directory.path().join("typo")).open().await, "no member in"),
        (at(&directory).join("knot1.x").await, "invalid ticket"),
    ];
    at(&directory).create().await.unwrap().stop().await;
    let file = |name| directory.path().join(name);
    fs::rename(file("identity"), file("aside")).unwrap();
    errors.push((at(&directory).create().await, "identity is missing"));
    fs::rename(file("aside"), file("identity")).unwrap();
    fs::remove_file(file("knot.db")).unwrap();
    fs::remove_file(file("knot.db-wal")).ok();
    errors.push((at(&directory).create().await, "knot.db is missing"));
    for (result, expected) in errors {
        let message = format!("{:?}", result.unwrap_err());
        assert!(message.contains(expected) && !message.contains("knot-server"), "{message}");
    }
}
