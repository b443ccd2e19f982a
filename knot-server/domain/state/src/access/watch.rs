//! The one watch with which each open stream learns that its access has ended.

use std::{future::ready, time::Duration};

use knot_core::{
    id::{DocId, Id, Kind},
    model::{
        Authority, Editor, Group, Role, Secret, Server, SessionKey, Space, Template, Token, User,
        Variable,
    },
    replica::{Changed, Doc, Replica},
    schema::Entity as _,
};
use tokio::time::timeout;

/// How often to check again without any change of data, because credentials expire.
const RECHECK_INTERVAL: Duration = Duration::from_secs(15);
/// The documents on which a right to a space depends, besides that space.
const RIGHTS: &[Kind] = &[
    Authority::KIND,
    Group::KIND,
    Role::KIND,
    Secret::KIND,
    Server::KIND,
    SessionKey::KIND,
    Template::KIND,
    Token::KIND,
    User::KIND,
    Variable::KIND,
];
/// The documents on which it depends what a space offers, besides that space.
const OFFERS: &[Kind] = &[Editor::KIND, Template::KIND];

/// Waits until a stream into the space `to` must end, and returns the cause. `from` is the space that has opened it,
/// if one has.
///
/// `exclusion` says why its user may no longer enter, and `refusal` why the template no longer allows it.
pub async fn until_lost<T, F: Future<Output = Option<T>>>(
    replica: &Replica,
    from: Option<Id<Space>>,
    to: Id<Space>,
    exclusion: impl Fn() -> Option<T>,
    refusal: impl Fn(Doc<Space>) -> F,
) -> T {
    let refusal = &refusal;
    let refused = || async move { refusal(replica.get(to)?).await };
    // A template can need the database, and the end of a right must not wait for that.
    tokio::select! {
        biased;
        why = until(replica, RIGHTS, [from, Some(to)], || ready(exclusion())) => why,
        why = until(replica, OFFERS, [None, Some(to)], refused) => why,
    }
}

/// Like [`until_lost`], for access in which no template has a say.
pub async fn until_excluded<T>(
    replica: &Replica,
    space: Option<Id<Space>>,
    exclusion: impl Fn() -> Option<T>,
) -> T {
    until(replica, RIGHTS, [None, space], || ready(exclusion())).await
}

async fn until<T, F: Future<Output = Option<T>>>(
    replica: &Replica,
    kinds: &'static [Kind],
    spaces: [Option<Id<Space>>; 2],
    cause: impl Fn() -> F,
) -> T {
    let spaces = spaces.map(|space| space.map(DocId::from));
    // The record of a space tells whether guests may enter it. Other records grant nothing.
    let mut changes = replica.watch_where(move |changed| match changed {
        Changed::Document(doc) => kinds.contains(&doc.kind) || spaces.contains(&Some(doc)),
        Changed::Record(subject) => spaces.contains(&Some(subject)),
    });
    loop {
        if let Some(cause) = cause().await {
            return cause;
        }
        timeout(RECHECK_INTERVAL, changes.next()).await.ok();
        while changes.try_next().is_some() {}
    }
}
