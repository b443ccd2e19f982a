//! Replays a trace of two people who type into one text, each on a node of their own.

use std::{
    sync::mpsc::{Receiver, Sender, channel},
    time::Instant,
};

use bytes::Bytes;
use knot_core::{
    doc::Stored,
    id::{DocId, ServerId},
    replica::{Replica, Service},
    schema::Schema,
    store::{self, Contents, Store, memory::MemoryStore},
    sync::{DocChanges, Updates},
};
use uuid::Uuid;

use super::{Note, Trace, Transaction, byte_range, check};
use crate::{BenchResult, figures::format_ms};

/// A store that reports each change that it gets.
struct Tapped(MemoryStore, Sender<(DocId, Bytes)>);

struct Author {
    service: Service,
    replica: Replica,
    stored: Receiver<(DocId, Bytes)>,
    /// The changes of each of the author's transactions.
    written: Vec<Vec<DocChanges>>,
    /// The number of the other author's transactions that have arrived.
    received: usize,
}

pub(super) async fn measure(Trace { end_content, txns }: Trace) -> BenchResult<()> {
    let (mut authors, began) = ([Author::start(1)?, Author::start(2)?], Instant::now());
    // For each transaction, how many of each author it has seen, itself included.
    let mut versions = Vec::<[usize; 2]>::new();
    for Transaction { patches, agent, parents } in txns {
        let [own, other] = authors.get_disjoint_mut([agent, agent ^ 1])?;
        let parents = parents.iter().filter_map(|parent| versions.get(*parent)?.get(agent ^ 1));
        own.receive(other, parents.copied().max().unwrap_or_default()).await?;
        let apply = move |Note { body, .. }: &mut Note| {
            patches.iter().for_each(|patch| body.splice(byte_range(body, patch), &patch.2));
        };
        own.replica.all().upsert("post", apply).await?;
        let changes = own.stored.try_iter();
        own.written
            .push(changes.map(|(doc, one)| DocChanges { doc, changes: vec![one] }).collect());
        let mut version = [own.written.len(), own.received];
        version.rotate_left(agent);
        versions.push(version);
    }
    let [mut one, mut two] = authors;
    one.receive(&two, two.written.len()).await?;
    two.receive(&one, one.written.len()).await?;
    for Author { service, replica, .. } in [one, two] {
        check(&replica.all::<Note>().get("post").ok_or("the note is missing")?.body, &end_content)?;
        service.stop().await;
    }
    let (edits, time) = (versions.len(), format_ms(began.elapsed()));
    println!("Two nodes have replayed {edits} edits to the final text in {time}");
    Ok(())
}

impl Author {
    fn start(number: u128) -> BenchResult<Self> {
        let ((sender, stored), me) = (channel(), ServerId(Uuid::from_u128(number)));
        let store = Box::new(Tapped(MemoryStore::new(), sender));
        let (service, replica) = Service::start(me, Schema::new().with::<Note>(), store)?;
        Ok(Self { service, replica, stored, written: Vec::new(), received: 0 })
    }

    /// Receives the first `count` transactions of the other author.
    async fn receive(&mut self, other: &Self, count: usize) -> BenchResult<()> {
        if let Some(new @ [_, ..]) = other.written.get(self.received..count) {
            self.replica.merge(Updates { changes: new.concat(), ..Updates::default() }).await?;
            self.stored.try_iter().for_each(drop);
            self.received = count;
        }
        Ok(())
    }
}

impl Store for Tapped {
    fn open(&mut self) -> Result<Contents, store::Error> {
        self.0.open()
    }

    fn load(&mut self, doc: DocId, all_layers: bool) -> Result<Stored, store::Error> {
        self.0.load(doc, all_layers)
    }

    fn has_tombstone(&mut self, doc: DocId) -> Result<bool, store::Error> {
        self.0.has_tombstone(doc)
    }

    fn commit(&mut self, transaction: &store::Transaction) -> Result<(), store::Error> {
        for (doc, change) in &transaction.changes {
            self.1.send((*doc, change.bytes.clone())).ok();
        }
        self.0.commit(transaction)
    }

    fn maintain(&mut self) -> Result<(), store::Error> {
        self.0.maintain()
    }
}
