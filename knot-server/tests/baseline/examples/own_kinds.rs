//! Your own document types, on two replicas that are linked by channels: merge rules, conflicts and
//! watches.
//!
//! `cargo run -p knot-core --example own_kinds`

use std::{error::Error, time::Duration};

use bytes::Bytes;
use knot_core::{
    entity,
    id::{Author, Id, ServerId},
    replica::{CausalityToken, Event, Link, Outbox, Replica, Service},
    schema::{Edit, Schema},
    store::memory::MemoryStore,
    sync::Message,
    wire::{self, MAX_PEER_FRAME},
};
use tokio::sync::mpsc;
use uuid::Uuid;

entity! {
    /// An article in a shop.
    pub struct Article("article", 1) {
        /// Name. Of two concurrent values, one wins, and the other is shown as a conflict.
        name: Field<String>,
        /// Users who may change the article. A user who was removed stays removed, even if another
        /// server adds the user concurrently.
        editors: Set<String> [RemovalWins],
        /// Descriptions by language. Each language merges separately.
        texts: Map<String, String>,
        /// Number of pieces counted. Of two concurrent values, the larger wins.
        counted: Field<u64> [LargestWins],
    }
}

const TIMEOUT: Duration = Duration::from_secs(10);

/// Sending half of a link. Frames that do not fit are dropped: anti-entropy finds out what is
/// missing, and sends it again.
struct Wire(mpsc::Sender<Bytes>);

impl Outbox for Wire {
    fn send(&mut self, frame: Bytes) -> bool {
        self.0.try_send(frame).is_ok()
    }

    fn close(&mut self, reason: &str) {
        println!("closing the link after a protocol error: {reason}");
    }
}

async fn forward(mut frames: mpsc::Receiver<Bytes>, to: Link) {
    while let Some(frame) = frames.recv().await {
        let message = wire::read_frame::<_, Message>(&mut &frame[..], MAX_PEER_FRAME).await;
        let Ok(Some(message)) = message else { return };
        if to.receive(message).await.is_err() {
            return;
        }
    }
}

async fn connect(left: &Replica, right: &Replica) -> Result<(), Box<dyn Error>> {
    let (to_right, from_left) = mpsc::channel(1_024);
    let (to_left, from_right) = mpsc::channel(1_024);
    let left_link = left.link(right.me(), Box::new(Wire(to_right))).await?;
    let right_link = right.link(left.me(), Box::new(Wire(to_left))).await?;
    tokio::spawn(forward(from_right, left_link));
    tokio::spawn(forward(from_left, right_link));
    Ok(())
}

/// Edits the article `chair`, and returns a token that other replicas can wait for.
async fn write(
    at: &Replica,
    edit: impl FnOnce(&mut Edit<'_, Article>) + Send + 'static,
) -> Result<CausalityToken, Box<dyn Error>> {
    let put = at.put(chair(), Author::Server(at.me()), move |article| {
        edit(article);
        Ok(())
    });
    Ok(put.await?.token())
}

/// Derives the id from the catalogue number. So both replicas can create the article, and there is
/// still only one.
fn chair() -> Id<Article> {
    Id::from_natural_key(&[b"catalogue", b"4711"])
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn Error>> {
    let start = || {
        let (me, schema) = (ServerId(Uuid::now_v7()), Schema::new().with::<Article>());
        Service::start(me, schema, Box::new(MemoryStore::new()))
    };
    let ((left_service, left), (right_service, right)) = (start()?, start()?);

    // Both replicas write the same article before they are connected.
    let from_left = write(&left, |article| {
        article.set(Article::name, "chair".to_owned());
        article.insert(Article::editors, &"anna".to_owned());
        article.put(Article::texts, &"de".to_owned(), "Stuhl".to_owned());
        article.set(Article::counted, 3);
    });
    let from_left = from_left.await?;
    let from_right = write(&right, |article| {
        article.set(Article::name, "seat".to_owned());
        // `remove` would write nothing, because this replica has not seen the addition.
        article.revoke(Article::editors, &"anna".to_owned());
        article.put(Article::texts, &"fr".to_owned(), "chaise".to_owned());
        article.set(Article::counted, 5);
    });
    let from_right = from_right.await?;
    let (_, mut watch) = left.watch_query::<Article>(|article| article.counted < 10);

    connect(&left, &right).await?;
    left.wait_for(&from_right, TIMEOUT).await?;
    right.wait_for(&from_left, TIMEOUT).await?;
    let (at_left, at_right) = (left.get(chair()).ok_or("gone")?, right.get(chair()).ok_or("gone")?);
    assert_eq!(*at_left, *at_right, "both replicas must be equal");
    assert!(at_left.editors.is_empty(), "the removal must win");
    println!("texts    {:?}", at_left.texts);
    println!("counted  {}", at_left.counted);
    println!("name     {}", at_left.name);
    for (field, conflicting) in at_left.conflicts() {
        let values: Vec<_> = conflicting.iter().map(|value| format!("{:?}", value.value)).collect();
        println!("conflict {field}: {}", values.join(" vs "));
    }
    if let Event::Changed(article) = watch.next().await {
        println!("watch    {} was changed", article.name);
    }

    // A write that has seen both values resolves the conflict on every replica.
    let resolved = write(&right, |article| {
        article.set(Article::name, "chair with a seat".to_owned());
        article.set(Article::counted, 10);
    });
    left.wait_for(&resolved.await?, TIMEOUT).await?;
    assert_eq!(left.get(chair()).ok_or("gone")?.conflicts().count(), 0);
    if let Event::Unmatched(article) = watch.next().await {
        println!("watch    {} no longer matches", article.name);
    }
    left_service.stop().await;
    right_service.stop().await;
    Ok(())
}
