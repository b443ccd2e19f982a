//! A share does not count if it and a restore were made without knowing of each other.

use knot_core::{
    generation::Generation,
    id::Id,
    model::{Space, User},
};
use knot_facts::migrations::restores;
use knot_records::SpaceStatus;
use serde_json::json;

use super::fixture::{Client, Cluster, Server};

/// Returns a cluster with the user `bert`, its admins, and the id of the space `dev`.
async fn start() -> (Cluster, [Client; 2], Client, String) {
    let cluster = Cluster::start().await;
    let admins = cluster.admins().await;
    admins[0].create_template("rust").await;
    let space = admins[0].create_space("dev", "rust").await;
    let bert = cluster.a.create_user("bert").await;
    (cluster, admins, bert, space)
}

/// Marks a space as its home would, if all present guests may have the files.
async fn restore(server: &Server, space: &str, generation: Generation) {
    let mark =
        server.replica.edit::<Space, _>(space.parse().unwrap(), server.author(), move |edit| {
            let checked = edit.numbered_shares();
            Space::mark_restore(edit, generation, &checked);
            Ok(())
        });
    mark.await.unwrap();
}

#[tokio::test]
async fn a_share_from_beyond_a_partition_rests_until_it_is_repeated_after_a_run() {
    let (mut cluster, [a, b], bert, space) = start().await;
    let (path, generation) = (format!("/spaces/{space}"), Generation { term: 1, n: 2 });
    let share =
        async |admin: &Client| admin.post("/spaces/dev/shares", json!({"user": "bert"})).await;
    cluster.partition().await;
    restore(&cluster.a, &space, generation).await;
    share(&b).await.ok();
    cluster.heal().await;
    // Neither the history nor a later restore lets it count.
    restores::name(&cluster.a.replica, space.parse().unwrap())
        .await
        .map_err(|failure| failure.0)
        .unwrap();
    restore(&cluster.a, &space, Generation::default()).await;
    cluster.sync().await;
    for (server, admin) in [(&cluster.a, &a), (&cluster.b, &b)] {
        bert.through(server).get(&path).await.problem("not_found");
        let resting = admin.get(&path).await.ok()["resting"].to_string();
        assert!(resting.contains("got earlier files at the same time"), "{resting}");
    }

    let status = |earlier_run| SpaceStatus { generation, earlier_run, ..SpaceStatus::default() };
    cluster.a.publish_status(&space, status(Some(Generation { term: 1, n: 1 }))).await;
    share(&a).await.problem("not_running");
    cluster.a.publish_status(&space, status(None)).await;
    share(&a).await.ok();
    bert.get(&path).await.ok();
}

#[tokio::test]
async fn a_share_of_release_0_4_rests_only_if_a_restore_is_concurrent() {
    for (order, rests) in [("before", false), ("concurrent", true), ("after", false)] {
        let (mut cluster, _, bert, space) = start().await;
        let guest: Id<User> = bert.get("/me").await.ok()["id"].as_str().unwrap().parse().unwrap();
        let id: Id<Space> = space.parse().unwrap();
        if order == "after" {
            restore(&cluster.a, &space, Generation::default()).await;
        }
        cluster.partition().await;
        let share = cluster.b.replica.edit(id, cluster.b.author(), move |edit| {
            edit.put(Space::shares, &guest, edit.ownership);
            Ok(())
        });
        share.await.unwrap();
        if order == "concurrent" {
            restore(&cluster.a, &space, Generation::default()).await;
        }
        cluster.heal().await;
        if order == "before" {
            restore(&cluster.a, &space, Generation::default()).await;
        }
        restores::name(&cluster.a.replica, id).await.map_err(|failure| failure.0).unwrap();
        assert_eq!(cluster.a.space(&space).has_missed_restore(guest), rests, "{order}");
    }
}
