//! Only one process of one server uses a database.

use knot_core::{
    id::ServerId,
    store::{Error, Store},
};
use uuid::Uuid;

use crate::{
    data::{doc, edit, edited},
    databases::{Client, Database, assert_fails_with, on_each_database},
};

on_each_database!(fenced_while_idle, a_database_of_another_server_or_a_later_format_is_not_changed);

/// Also shows that the store works inside a runtime.
#[tokio::main(flavor = "current_thread")]
async fn fenced_while_idle(database: impl Database) {
    let client = Client::new(&database.url());
    let [mut idle, mut writer, mut reader, mut last] = [(); 4].map(|()| client.connect());
    assert!(matches!(idle.check(), Err(Error::Taken(_))));
    assert!(matches!(writer.commit(&edit(0)), Err(Error::Taken(_))));
    assert!(matches!(reader.load(doc(1), false), Err(Error::Taken(_))));
    last.commit(&edit(1)).unwrap();
    assert_eq!(edited(&mut last), [1]);
    drop(last);
    assert_fails_with(idle.commit(&edit(2)), "taken over");
}

fn a_database_of_another_server_or_a_later_format_is_not_changed(database: impl Database) {
    let client = Client::new(&database.url());
    drop(client.connect());
    let before = database.owner();
    let stranger = Client { server: ServerId(Uuid::max()), ..Client::new(&database.url()) };
    assert_fails_with(stranger.try_connect(), "belongs to server");
    assert_eq!(database.owner(), before);

    database.run("UPDATE knot.knot_owner SET format = 99", "HSET {knot}:owner format 99");
    let before = database.owner();
    assert!(matches!(client.try_connect(), Err(Error::TooNew { found: 99, .. })));
    assert_eq!(database.owner(), before);
}
