//! Texts that merge by character, together with the other features of documents.

use knot_core::{
    id::Author,
    interchange,
    prelude::*,
    replica::Replica,
    schema::{Entity as _, Schema, Text},
    sim::{Action, Test},
};

use super::fixture::{exchange, exchange_all, files_with, replica, until};

nested! {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Comment { by: Field<String>, words: Text }
}

nested! {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Thread { listed: List<Nested<Comment>>, named: Map<u8, Nested<Comment>> }
}

entity! {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Note("note") {
        title: Field<String>,
        body: Text,
        pinned: Nested<Comment>,
        comments: List<Nested<Comment>> [Key(by)],
        drafts: Map<String, Nested<Comment>>,
        threads: List<Nested<Thread>>,
    }
}

entity! { struct EarlierNote("note") { title: Field<String> } }

fn replicas<const N: usize>() -> [Replica; N] {
    std::array::from_fn(|_| replica(Schema::new().with::<Note>()))
}

fn note(replica: &Replica) -> Doc<Note> {
    replica.all::<Note>().get("menu").unwrap()
}

async fn edit(replica: &Replica, change: impl FnOnce(&mut Note) + Send + 'static) {
    replica.all::<Note>().upsert("menu", change).await.unwrap();
}

/// Returns the texts at all kinds of places.
fn texts(note: &mut Note) -> [&mut Text; 6] {
    if note.comments.is_empty() {
        note.comments.push(Comment::default());
    }
    let draft = note.drafts.entry("a/b".to_owned()).or_default();
    if note.threads.is_empty() {
        note.threads.push(Thread::default());
    }
    let Thread { listed, named } = &mut note.threads[0];
    if listed.is_empty() {
        listed.push(Comment::default());
    }
    let inner = [&mut listed[0], named.entry(1).or_default()];
    let [listed, named] = inner.map(|comment| &mut comment.words);
    [
        &mut note.body,
        &mut note.pinned.words,
        &mut note.comments[0].words,
        &mut draft.words,
        listed,
        named,
    ]
}

async fn update_all(replica: &Replica, new: &'static str) {
    edit(replica, |note| texts(note).into_iter().for_each(|text| text.update(new))).await;
}

#[track_caller]
fn assert_all(replica: &Replica, wanted: &str) {
    let note = note(replica);
    assert_eq!(texts(&mut Note::clone(&note)).map(|text| text.to_string()), [wanted; 6]);
    assert_eq!(note.conflicts().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_linked_nodes_that_append_at_once_keep_all_words() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name| Node::at(directory.path().join(name)).with::<Note>().listen("127.0.0.1:0");
    let one = at("one").create().await.unwrap();
    let two = at("two").join(one.invite().await.unwrap()).await.unwrap();
    let ticket = one.invite_observer().of::<Note>().await.unwrap();
    let observer = Observer::in_memory().with::<Note>().join(&ticket).await.unwrap();
    let append = async |node: &Node, name: &'static str| {
        for number in 0..50 {
            edit(node.replica(), move |note| note.body += &format!("{name}{number} ")).await;
        }
    };
    tokio::join!(append(&one, "a"), append(&two, "b"));
    let is_complete = |note: Option<Doc<Note>>| note.is_some_and(|note| note.body.len() == 380);
    until("all words have arrived", || {
        [one.all::<Note>().get("menu"), two.all().get("menu"), observer.all().get("menu")]
            .into_iter()
            .all(is_complete)
    })
    .await;
    let body = note(one.replica()).body.clone();
    for name in ['a', 'b'] {
        let own = body.split(' ').filter_map(|word| word.strip_prefix(name)?.parse::<u8>().ok());
        assert!(own.eq(0..50), "{body}");
    }
    assert_eq!(observer.all::<Note>().get("menu").unwrap().body, body);

    two.stop().await;
    let two = at("two").open().await.unwrap();
    assert_eq!(note(two.replica()).body, body);
    one.all::<Note>().erase("menu").await.unwrap();
    assert_eq!(files_with(&directory.path().join("one"), "a49 "), Vec::<std::path::PathBuf>::new());
}

#[tokio::test]
async fn texts_merge_in_structs_lists_and_maps_also_through_a_version_without_them() {
    let ([one, two], earlier) = (replicas(), replica(Schema::new().with::<EarlierNote>()));
    update_all(&one, "soup, fish and cake").await;
    exchange(&one, &two).await;
    update_all(&one, "hot soup and cake").await;
    update_all(&two, "soup, fish and a cake with fruit").await;
    exchange(&one, &earlier).await;
    exchange(&two, &earlier).await;
    earlier.all::<EarlierNote>().edit("menu", |note| note.title = "today".into()).await.unwrap();
    exchange(&one, &earlier).await;
    assert_all(&one, "hot soup and a cake with fruit");
    assert_eq!(note(&one).title, "today");
}

#[tokio::test]
async fn a_revert_returns_the_earlier_words_once_and_keeps_concurrent_ones() {
    let all @ [one, two, three] = &replicas();
    update_all(one, "soup and fish").await;
    let earlier = note(one);
    update_all(one, "rice and fish, cold").await;
    exchange_all(all).await;
    for other in [two, three] {
        other.revert(earlier.id(), earlier.heads(), Author::Server(other.me())).await.unwrap();
        assert_all(other, "soup and fish");
    }
    update_all(one, "rice and fish, cold!").await;
    exchange_all(all).await;
    assert_all(one, "soup and fish!");

    let whole = note(one);
    edit(one, |note| (note.comments, note.drafts) = Default::default()).await;
    one.revert(whole.id(), whole.heads(), Author::Server(one.me())).await.unwrap();
    assert_all(one, "soup and fish!");
    update_all(one, "soup and fish!!").await;
    assert_all(one, "soup and fish!!");
}

#[tokio::test]
async fn seeds_and_resets_of_several_nodes_count_once() {
    let all = replicas::<3>();
    for one in &all {
        one.all::<Note>().seed("menu", |note| note.body += "soup").await.unwrap();
    }
    exchange_all(&all).await;
    assert_eq!(note(&all[0]).body, "soup");
    for text in ["fish", "soup", "fish", ""] {
        for one in &all {
            one.all::<Note>().reset("menu", Note::body, text.to_owned()).await.unwrap();
        }
        exchange_all(&all).await;
        assert_eq!(note(&all[0]).body, text);
    }
}

#[tokio::test]
async fn a_text_survives_json_an_export_and_an_undelete() {
    let [one] = replicas();
    let (notes, words) = (one.all::<Note>(), "5:süß;\n3-€");
    update_all(&one, "first").await;
    let json = serde_json::to_string(&note(&one)).unwrap().replace("first", "5:süß;\\n3-€");
    notes.assign("menu", serde_json::from_str(&json).unwrap()).await.unwrap();
    assert_all(&one, words);
    let imported: Note = interchange::import(&interchange::export(&note(&one)).unwrap()).unwrap();
    assert_eq!(imported, *note(&one));
    let id = notes.delete("menu").await.unwrap().id;
    one.undelete(id, Author::Server(one.me())).await.unwrap();
    assert_all(&one, words);
}

#[tokio::test]
async fn the_history_shows_only_the_changed_passages() {
    let [one] = replicas();
    edit(&one, |note| note.body += "soup, fish and cake").await;
    edit(&one, |note| note.body.update("soup, rice and cake!")).await;
    let last = one.all::<Note>().history("menu", None, 1).await.unwrap().remove(0);
    let lines = Vec::from_iter(last.differences.iter().map(ToString::to_string));
    assert_eq!(lines, [r#"body[6]: "fish" -> "rice""#, r#"body[19]: "" -> "!""#]);
}

/// A layer is full after a few dozen of these edits, and then becomes cold.
#[tokio::test]
async fn pages_and_forms_reach_into_cold_layers() {
    let [one] = replicas();
    let notes = one.all::<Note>();
    let mut states = Vec::new();
    for n in 0..60 {
        edit(&one, move |note| note.body.splice(.., &format!("{n:02}").repeat(80_000))).await;
        states.push(notes.get("menu").unwrap());
    }
    let (mut last, mut hashes) = (None, Vec::new());
    for _ in 0..3 {
        let page = notes.history("menu", last, 25).await.unwrap();
        assert!(page.iter().all(|entry| !entry.differences.is_empty()));
        last = page.last().map(|entry| entry.hash);
        hashes.extend(page.into_iter().map(|entry| entry.hash));
    }
    assert!(hashes.iter().eq(states.iter().rev().flat_map(|state| state.heads())));
    for (seen, letter) in [(&states[58], "a"), (&states[1], "b")] {
        assert!(one.at(seen.id(), seen.heads()).await.unwrap().body == seen.body);
        notes.edit_from(seen, move |note| note.body += letter).await.unwrap();
    }
    let body = note(&one).body.clone();
    assert!(body.replace(['a', 'b'], "") == *states[59].body && body.len() == 160_002);
}

#[tokio::test]
async fn a_state_that_follows_from_an_earlier_one_equals_a_whole_read() {
    let all = replicas::<2>();
    for step in 0..60_usize {
        let one = &all[step % 2];
        edit(one, move |note| {
            note.title = step.to_string();
            for text in texts(note).into_iter().skip(step % 3) {
                let at = step * 7 % (text.len() + 1);
                text.splice(at..at + step % 4, "süß ");
            }
        })
        .await;
        if step % 13 == 12 {
            edit(one, |note| (note.drafts, note.threads[0]) = Default::default()).await;
            let is_left = |key: &String| key.starts_with("threads@.") && key.contains("@~");
            assert!(
                step > 12 || !note(one).fields().keys().any(is_left),
                "a removal clears the runs"
            );
        }
        if step % 5 == 0 {
            exchange_all(&all).await;
        }
        // Some states have no reader.
        if step % 3 > 0 {
            assert_eq!(*note(one), Note::read(note(one).fields()));
        }
    }
}

#[tokio::test]
async fn a_text_can_be_larger_than_a_change_but_not_than_an_edit() {
    let [one, two] = replicas();
    edit(&one, |note| note.body += &"süße Suppe\n".repeat(200_000)).await;
    exchange(&one, &two).await;
    assert!(note(&two).body == "süße Suppe\n".repeat(200_000));
    let notes = two.all::<Note>();
    let refused = notes.edit("menu", |note| note.body += &"x".repeat(9 << 20)).await;
    assert!(refused.unwrap_err().to_string().contains("too large"));
    edit(&two, |note| note.body.update("")).await;
    assert_eq!(note(&two).body, "");
}

/// The oracle demands each character that nobody has removed. `KNOT_SIM_CASES` sets the number of schedules.
#[test]
fn no_schedule_loses_a_character() {
    let on_all = |change: fn(&mut Text)| {
        move || {
            Action::upsert("menu", move |note: &mut Note| texts(note).into_iter().for_each(change))
        }
    };
    Test::new()
        .with::<Note>()
        .observers(1)
        .operation("append", on_all(|text| *text += "soup "))
        .operation("insert", on_all(|text| text.insert_str(text.len() / 2, "süß")))
        .operation("remove", on_all(|text| text.splice(2..9, "")))
        .operation("drop a comment", || {
            Action::upsert("menu", |note: &mut Note| drop(note.comments.pop()))
        })
        .run(super::fixture::cases(20))
        .unwrap();
}
