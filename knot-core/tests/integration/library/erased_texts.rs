//! Texts at all kinds of places, in documents that are deleted, erased and created again.

use std::time::Duration;

use knot_core::{
    prelude::*,
    schema::{Entity as _, Text},
    sim::{Action, Test},
};

nested! { struct Comment { by: Field<String>, words: Text, deputy: Field<Option<u8>> [RemovalWins] } }
nested! { struct Thread { listed: List<Nested<Comment>>, named: Map<u8, Nested<Comment>> } }
entity! { struct Note("note") { body: Text, views: Counter, comments: List<Nested<Comment>> [Key(by)], drafts: Map<String, Nested<Comment>>, threads: List<Nested<Thread>> } }
entity! { struct Session("session") { token: Text } retention = Duration::ZERO; }

fn texts(note: &mut Note) -> [&mut Text; 5] {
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
    let [listed, named] =
        [&mut listed[0], named.entry(1).or_default()].map(|comment| &mut comment.words);
    [&mut note.body, &mut note.comments[0].words, &mut draft.words, listed, named]
}

#[test]
fn no_schedule_loses_a_word_or_keeps_an_erased_one() {
    let on_all = |change: fn(&mut Text)| {
        move || {
            Action::upsert("menu", move |note: &mut Note| texts(note).into_iter().for_each(change))
        }
    };
    let test = Test::new()
        .with::<Note>()
        .with::<Session>()
        .observers(1)
        .operation("append", on_all(|text| *text += "soup "))
        .operation("insert", on_all(|text| text.insert_str(text.len() / 2, "süß")))
        .operation("remove", on_all(|text| text.splice(2..9, "")))
        .operation("drop", || {
            Action::upsert("menu", |note: &mut Note| {
                note.comments.pop();
                note.drafts.clear();
                note.threads.iter_mut().for_each(|thread| *thread = Thread::default());
            })
        })
        .operation("appoint", || {
            Action::upsert("menu", |note: &mut Note| {
                note.views += 1;
                note.drafts.values_mut().for_each(|draft| draft.deputy = Some(1).into())
            })
        })
        .operation("dismiss", || {
            Action::upsert("menu", |note: &mut Note| {
                note.drafts.values_mut().for_each(|draft| _ = draft.deputy.take())
            })
        })
        .operation("delete", || Action::delete_key::<Note>("menu"))
        .operation("erase", || Action::erase::<Note>("menu"))
        .operation("sign in", || Action::upsert("a", |session: &mut Session| session.token += "x"))
        .operation("sign out", || Action::delete_key::<Session>("a"))
        .always("no session stays", |db| db.all_deleted::<Session>().is_empty())
        .always("a state equals a whole read", |db| {
            db.all::<Note>().list().iter().all(|note| **note == Note::read(note.fields()))
        });
    test.run(super::fixture::cases(20)).unwrap();
}
