//! The record of a space's pushes outlives its home, and the servers that hold copies.

use std::fs;

use knot_core::{
    clock::Timestamp,
    id::{Id, ServerId},
    model::Space,
};
use knot_facts::journal::{Extract, Journals, Kind, Line};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::scene::{Holder, Home, Scene, forge};
use crate::{api::fixture::start_server, life::cluster::until};

#[tokio::test]
async fn a_journal_outlives_one_holder_after_the_other() {
    let server = start_server().await;
    let (directory, space) = (tempfile::tempdir().unwrap(), Id::<Space>::default());
    let new =
        |name: &str| Journals::new(directory.path().join(name), server.app.keys.keyring().clone());
    let (mut holder, writer, lines) =
        (new("first"), ServerId(Uuid::new_v4()), vec![Line::default()]);
    holder.keep(writer, space, lines.clone()).await.unwrap();
    for name in ["second", "third"] {
        let next = new(name);
        let spreading = holder.spread(Holder(ServerId(Uuid::new_v4()), next.clone()));
        let _spreading = AbortOnDropHandle::new(tokio::spawn(spreading));
        let is_copied = async || {
            let copies = next.read_copies(space).await;
            if copies == lines { Ok(()) } else { Err(format!("{name} has {copies:?}")) }
        };
        until(is_copied).await.unwrap();
        holder = next;
    }
    // The lines still count as their writer's.
    holder.keep(writer, space, lines.clone()).await.unwrap();
    assert_eq!(holder.read_copies(space).await, lines);
}

#[tokio::test]
#[ignore = "slow, often"]
async fn the_database_alone_keeps_the_branches_and_the_starting_commit() {
    let Some(forge) = forge() else { return };
    let scene = Scene::start(&forge, 0).await;
    let replica = &scene.server.replica;
    let about = Line::about(replica, &replica.get(scene.space).unwrap()).unwrap();
    let mut bases = Vec::new();
    for (verb, number) in [("begin", 12), ("submodule", 412)] {
        let journals = scene.home.lock().journals.clone();
        let _publishing = AbortOnDropHandle::new(tokio::spawn(journals.clone().publish_extracts()));
        scene.step(verb, number).await;
        // Each home takes the first commit that it sees for the starting commit.
        let head = scene.git_in_space("rev-parse HEAD").await;
        journals.add(scene.space, about.with(Kind::Base, head.clone(), String::new(), ""));
        bases.push(head);
        assert_eq!(scene.review().await.has_gaps, verb != "begin");

        let mut written = journals.read(scene.space).await.unwrap();
        written.retain(|line| match line.kind {
            Kind::Base => verb == "begin",
            kind => kind == Kind::Push && line.text.starts_with("refs/heads/"),
        });
        let are_published = async || {
            let mut lines = Vec::new();
            for extract in Extract::all(replica, scene.space, Timestamp(i64::MAX)) {
                extract.complete(&mut lines);
            }
            let missing = written.iter().find(|line| !lines.contains(line));
            missing.map_or(Ok(()), |line| Err(format!("no record of {line:?}")))
        };
        until(are_published).await.unwrap();

        *scene.home.lock() = Home::new(scene.server.app.keys.keyring(), &scene.journals);
        let data = scene.server.directory.path();
        fs::rename(data.join("journals"), data.join(format!("lost-{verb}"))).unwrap();
    }
    let review = scene.judge().await;
    assert!(review.has_gaps, "{review:?}");
    assert_eq!((review.base.as_ref(), review.is_base_unconfirmed), (bases.first(), false));
}
