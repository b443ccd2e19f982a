//! Two runs of one server: a copied data directory, and restarts that the peers have not noticed.

use std::sync::Arc;

use crate::cluster::{
    fixture::{
        KilledServer, TIMEOUT, add_note, any_port, cluster, eventually, join_through,
        set_description, start, start_killable, template, wait_until_linked,
        wait_until_unreachable, wait_until_up,
    },
    strangers::impersonate,
};

/// `disk-clone`: a server's data directory is copied and started elsewhere, while the original is
/// running.
#[tokio::test]
async fn disk_clone() {
    let [a, b, c] = cluster().await;
    let copied = b.identity.server;
    let copy = start(b.copy_data_dir(), any_port()).await;
    assert!(copy.replica.run() > b.replica.run());
    // The operator of the copy can see which peers reject it.
    let mut refused = copy.net.refused_by();
    let by_both =
        refused.wait_for(|by| [&a, &c].iter().all(|node| by.contains(&node.identity.server)));
    tokio::time::timeout(TIMEOUT, by_both).await.expect("the copy was never rejected").unwrap();
    add_note(&copy.replica, copy.author(), "written at the copy").await;
    // The original keeps its links, and edits arrive in both directions.
    for node in [&a, &c] {
        assert!(node.net.links().is_linked(copied));
        assert!(b.net.links().is_linked(node.identity.server));
        assert!(!copy.net.links().is_linked(node.identity.server));
        let [run] = node.net.links().second_runs()[..] else { panic!("no second run") };
        assert!(run.server == copied && run.linked != run.rejected, "{run:?}");
    }
    assert!(b.net.refused_by().borrow().is_empty());
    let from_b = set_description(&b, template(), "from the first").await;
    let from_a = add_note(&a.replica, a.author(), "to the first").await;
    a.replica.wait_for(&from_b, TIMEOUT).await.unwrap();
    c.replica.wait_for(&from_b, TIMEOUT).await.unwrap();
    b.wait_for_note("to the first").await;
    assert!(copy.replica.get(from_a).is_none(), "the copy must receive nothing");
    assert!(!a.notes().contains(&"written at the copy".to_owned()));
    // The operator stops the original: the copy takes its place, and its edits arrive.
    drop(b.stop().await);
    a.wait_for_note("written at the copy").await;
    c.wait_for_note("written at the copy").await;
    copy.wait_for_note("to the first").await;
    eventually("no peer rejects the copy", || async {
        copy.net.refused_by().borrow().is_empty().then_some(())
    })
    .await;
}

/// A server that is no longer a member does not count as rejecting this one.
#[tokio::test]
async fn removed_peers_no_longer_count_as_rejecting() {
    let [a, b, c] = cluster().await;
    let copy = start(b.copy_data_dir(), any_port()).await;
    let (a, c_id) = (a.identity.server, c.identity.server);
    let mut refused = copy.net.refused_by();
    let by_both = refused.wait_for(|by| by.contains(&a) && by.contains(&c_id));
    tokio::time::timeout(TIMEOUT, by_both).await.expect("the copy was never rejected").unwrap();
    copy.replica.delete(c.id(), copy.author()).await.unwrap();
    let by_one = refused.wait_for(|by| by.contains(&a) && !by.contains(&c_id));
    tokio::time::timeout(TIMEOUT, by_one).await.expect("the removed peer is still listed").unwrap();
}

/// A restart while the link of the previous run has not timed out. Here it never does, but that run
/// no longer responds.
#[tokio::test]
async fn a_killed_server_reconnects_at_once_after_a_restart() {
    let [a, b] = cluster().await;
    let identity = Arc::clone(&b.identity);
    let (data_dir, _) = b.stop().await;
    wait_until_unreachable(&a, identity.server).await;
    let _before = impersonate(&identity, &a).await;
    let b = start(data_dir, any_port()).await;
    let token = set_description(&b, template(), "after the restart").await;
    a.replica.wait_for(&token, TIMEOUT).await.unwrap();
    assert!(b.net.refused_by().borrow().is_empty());
}

/// A restart that the peers have not noticed.
#[tokio::test(flavor = "multi_thread")]
async fn a_killed_server_can_restart_at_another_address() {
    let [a] = cluster().await;
    let b = join_through(&a, "two").await;
    let (data_dir, address) = b.stop().await;
    let (process, b) = start_killable(data_dir, address).await;
    let server = b.identity.server;
    wait_until_up(&a, server).await;
    wait_until_linked(&b, &a).await;
    let before = b.replica.run();
    let KilledServer { data_dir, .. } = b.kill(process);
    // The disk is in another machine now, so the socket of the killed server does not matter.
    let b = start(data_dir, any_port()).await;
    assert!(b.replica.run() > before);
    let token = set_description(&b, template(), "after the restart").await;
    a.replica.wait_for(&token, TIMEOUT).await.unwrap();
    assert!(b.net.refused_by().borrow().is_empty());
}
