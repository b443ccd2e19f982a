//! A deletion beats only the document that it has seen.

use knot_core::{
    prelude::*,
    replica::Replica,
    schema::Schema,
    sim::{Action, Test},
};

use super::fixture::{cases, exchange, exchange_all, replica, until};

entity! { struct Note("note") { body: Text, views: Counter } }

fn replicas<const N: usize>() -> [Replica; N] {
    std::array::from_fn(|_| replica(Schema::new().with::<Note>()))
}

fn typing(word: &'static str) -> impl Fn(&mut Note) {
    move |note| {
        note.body += word;
        note.views += 1;
    }
}

async fn write(replica: &Replica, word: &'static str) -> Saved<Note> {
    replica.all::<Note>().upsert("notes", typing(word)).await.unwrap()
}

async fn delete(replica: &Replica) {
    replica.all::<Note>().delete("notes").await.unwrap();
}

/// Waits until each replica shows these words, in any order, and one view for each.
async fn shows(all: &[Replica], wanted: &[&str]) {
    let is_right = |replica: &Replica| {
        let note =
            replica.all::<Note>().get("notes").map(|note| Note::clone(&note)).unwrap_or_default();
        let mut words = Vec::from_iter(note.body.split_whitespace());
        words.sort_unstable();
        words == wanted && note.views == wanted.len() as i64
    };
    exchange_all(all).await;
    until("one replica has the words", || all.iter().any(is_right)).await;
    exchange_all(all).await;
    assert!(all.iter().all(is_right));
}

#[tokio::test]
async fn a_creation_outlasts_the_deletions_of_other_documents_with_its_key() {
    for (deletions, is_created_again) in [(1, false), (1, true), (3, true)] {
        let all @ [site, laptop, tablet] = &replicas();
        for _ in 0..deletions {
            write(site, "old ").await;
            delete(site).await;
        }
        if is_created_again {
            write(site, "site ").await;
        }
        write(laptop, "laptop ").await;
        exchange(laptop, tablet).await;
        write(tablet, "tablet ").await;
        let mut words = vec!["laptop", "site", "tablet"];
        words.retain(|word| is_created_again || *word != "site");
        shows(all, &words).await;
        write(laptop, "again ").await;
        words.insert(0, "again");
        shows(all, &words).await;
        delete(site).await;
        shows(all, &[]).await;
    }
}

#[tokio::test]
async fn the_documents_of_a_key_share_no_writer_because_their_changes_can_meet() {
    let [site] = &replicas();
    let mut totals = Vec::new();
    for _ in 0..2 {
        write(site, "word ").await;
        let note = site.all::<Note>().get("notes").unwrap();
        totals.extend(note.fields().keys().filter(|key| key.starts_with("views")).cloned());
        delete(site).await;
    }
    assert!(matches!(&totals[..], [first, second] if first != second), "{totals:?}");
}

#[tokio::test]
async fn a_creation_outlasts_the_erasure_of_another_document_with_its_key() {
    let all @ [site, laptop] = &replicas();
    write(laptop, "laptop ").await;
    for _ in 0..2 {
        write(site, "secret ").await;
        site.all::<Note>().erase("notes").await.unwrap();
    }
    shows(all, &["laptop"]).await;
    site.all::<Note>().erase("notes").await.unwrap();
    shows(all, &[]).await;
    assert!(all.iter().all(|replica| replica.all_deleted::<Note>().is_empty()));
}

#[tokio::test]
async fn a_deletion_beats_edits_of_what_it_has_seen_and_seeds() {
    let all @ [site, laptop, seeder] = &replicas();
    write(laptop, "seen ").await;
    exchange(site, laptop).await;
    delete(site).await;
    write(laptop, "concurrent ").await;
    seeder.all::<Note>().seed("notes", typing("seed ")).await.unwrap();
    write(seeder, "seeded ").await;
    exchange_all(all).await;
    for replica in all {
        // This commit follows the look at the deleted document.
        replica.all::<Note>().insert(|note| note.views += 1).await.unwrap();
        assert!(replica.all::<Note>().get("notes").is_none());
    }
}

#[test]
fn no_schedule_drops_a_document_that_no_deleter_has_seen() {
    Test::new()
        .with::<Note>()
        .operation("write", || Action::upsert("notes", typing("word ")))
        .operation("delete", || Action::delete_key::<Note>("notes"))
        .operation("erase", || Action::erase::<Note>("notes"))
        .run(cases(30))
        .unwrap();
}
