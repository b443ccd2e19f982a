//! The cost of changing one key in a large document, compared with a small one.
//!
//! The store is in memory, because a disk's `fsync` would hide the difference.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use knot_core::{
    clock::Timestamp,
    doc::Document,
    id::{Author, Id, ServerId},
    replica::{Replica, Service},
    schema::{Edit, Scalar, Schema},
    store::memory::MemoryStore,
    sync::{DocChanges, Updates},
};
use uuid::Uuid;

use crate::{
    BenchResult,
    figures::{Times, format_ms, print_ratio},
};

knot_core::entity! { struct Table("table") { rows: Map<u32, i64> } }

const SMALL: u32 = 10;
const LARGE: u32 = 10_000;
/// Number of keys in each change that fills a document.
const FILL: usize = 1_000;
/// The documents take turns. Together, the turns fill two layers, and write their chunks.
const TURNS: u32 = 40;
const CHANGES_PER_TURN: u32 = 100;

const ID: Id<Table> = Id::from_uuid(Uuid::from_u128(1));
const AUTHOR: Author = Author::Server(ServerId(Uuid::nil()));

/// A replica with one document, and the same document on another server.
struct Subject {
    name: String,
    keys: u32,
    _service: Service,
    replica: Replica,
    sender: Document,
    times: Times,
    total: Duration,
}

pub(crate) async fn measure() -> BenchResult<()> {
    for (title, is_local) in [("Receiving", false), ("Editing", true)] {
        println!("{title} one key of a document, until readers see it");
        let mut subjects = [
            Subject::new(SMALL, SMALL).await?,
            Subject::new(LARGE, LARGE).await?,
            Subject::new(LARGE, SMALL).await?,
        ];
        for turn in 0..TURNS {
            for subject in &mut subjects {
                for n in turn * CHANGES_PER_TURN..(turn + 1) * CHANGES_PER_TURN {
                    subject.change(n, is_local).await?;
                }
            }
        }
        let [small, ..] = &subjects;
        for Subject { name, times, total, .. } in &subjects {
            times.print(&format!("  {name}"));
            let mean = format_ms(*total / (TURNS * CHANGES_PER_TURN));
            println!("{:58} {mean}", "    mean, with chunks and new layers");
            if *name != small.name {
                print_ratio(
                    "    / the small document, medians",
                    times.median(),
                    small.times.median(),
                );
                print_ratio("    / the small document, means", *total, small.total);
            }
        }
    }
    Ok(())
}

impl Subject {
    /// Writes `written` keys, and removes all but `keys` of them.
    async fn new(written: u32, keys: u32) -> BenchResult<Self> {
        let schema = Schema::new().with::<Table>();
        let (_service, replica) =
            Service::start(ServerId(Uuid::now_v7()), schema, Box::new(MemoryStore::new()))?;
        let name = match written - keys {
            0 => format!("{keys} keys"),
            removed => format!("{keys} keys, after {removed} were removed"),
        };
        let (sender, times, total) = Default::default();
        let mut subject = Self { name, keys, _service, replica, sender, times, total };
        for (rows, value) in [(0..written, Scalar::Int(-1)), (keys..written, Scalar::Null)] {
            for first in rows.clone().step_by(FILL) {
                let part = first..rows.end.min(first + u32::try_from(FILL)?);
                let updates = subject.send(part, &value)?;
                subject.replica.merge(updates).await?;
            }
        }
        Ok(subject)
    }

    /// Makes a change on the other server.
    fn send(&mut self, rows: Range<u32>, value: &Scalar) -> BenchResult<Updates> {
        let puts = rows.map(|row| (format!("rows/{row}"), value.clone())).collect();
        let held = self.sender.edit(puts, AUTHOR, Timestamp::now(), || [9; 16])?;
        let changes = vec![held.ok_or("the edit changed nothing")?.bytes];
        Ok(Updates { changes: vec![DocChanges { doc: ID.into(), changes }], ..Updates::default() })
    }

    async fn change(&mut self, n: u32, is_local: bool) -> BenchResult<()> {
        // A prime step spreads the changes over the document.
        let (row, value) = (n * 7_919 % self.keys, i64::from(n));
        let updates =
            (!is_local).then(|| self.send(row..row + 1, &Scalar::Int(value))).transpose()?;
        let edit = move |table: &mut Edit<'_, Table>| {
            table.put(Table::rows, &row, value);
            Ok(())
        };
        let began = Instant::now();
        match updates {
            Some(updates) => self.replica.merge(updates).await?,
            None => drop(self.replica.edit(ID, AUTHOR, edit).await?),
        }
        self.times.add(began);
        self.total += began.elapsed();
        Ok(())
    }
}
