//! Batches and proposals on plain structs.

use knot_core::{prelude::*, replica::EditError, schema::Schema};

use super::fixture::{Flag, at, exchange, replica};

entity! { struct Note("note") { text: Field<String>, flag: Field<Option<Id<Flag>>> } }

#[tokio::test]
async fn a_batch_of_a_node_writes_everything_or_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let node = at(&directory).with::<Note>().create().await.unwrap();
    let (flags, notes) = (node.all::<Flag>(), node.all::<Note>());
    flags.upsert("old", |flag| flag.on = true).await.unwrap();
    let replace = |batch: &mut Edits<'_>| {
        let new = batch.upsert("new", |flag: &mut Flag| flag.percent = 5);
        batch.edit("new", |flag: &mut Flag| flag.percent *= 2);
        batch.insert(move |note: &mut Note| note.flag = Some(new));
        batch.delete::<Flag>("old");
    };

    let missing = node.batch(|batch| {
        replace(batch);
        batch.edit("typo", |flag: &mut Flag| flag.on = true);
    });
    assert!(matches!(missing.await, Err(Error::NotFound { name, .. }) if name == "typo"));
    let refused = node.batch(|batch| {
        replace(batch);
        batch.insert(|_: &mut Note| Err::<(), Error>(EditError::Refused("no".to_owned()).into()));
    });
    assert_eq!(refused.await.unwrap_err().to_string(), "no");
    assert!(flags.get("old").is_some() && flags.get("new").is_none() && notes.list().is_empty());

    assert_eq!(node.batch(replace).await.unwrap().token().entries().count(), 3);
    let new = flags.get("new").unwrap();
    assert_eq!((new.percent, notes.list()[0].flag), (10, Some(new.id())));
    assert!(flags.get("old").is_none());
    node.stop().await;
}

#[tokio::test]
async fn a_proposal_resolves_the_conflict_of_a_key() {
    let [one, other] = [(); 2].map(|()| replica(Schema::new().with::<Note>()));
    let write = async |notes: Collection<Note>, text: &'static str| {
        notes.upsert("todo", move |note| note.text = text.to_owned()).await.unwrap();
    };
    write(one.all(), "a\nb\nc\n").await;
    exchange(&one, &other).await;
    write(one.all(), "A\nb\nc\n").await;
    write(other.all(), "a\nb\nC\n").await;
    exchange(&one, &other).await;
    let notes = one.all::<Note>();
    let seen = notes.get("todo").unwrap();
    let merged = notes.propose("todo", Note::text).await.unwrap().unwrap();
    notes.resolve_seen(&seen, "text", |note| note.text = merged).await.unwrap();
    assert_eq!(notes.get("todo").unwrap().text, "A\nb\nC\n");
    assert_eq!(notes.propose("todo", Note::text).await.unwrap(), None);
}
