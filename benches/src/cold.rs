//! An edit of a document that has left the cache, beside an edit of the same document in memory.
//!
//! 100 documents get 50 or 1,500 changes each. Each of three rounds creates 9,000 others, pauses
//! for 4 s, and then edits each of the 100 twice. Neither time includes the later write of the
//! suspended document.

use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use knot_core::{
    id::{Author, Id, ServerId},
    model::{self, Template},
    replica::{Replica, Service},
    schema::Edit,
    store::sqlite::SqliteStore,
};
use uuid::Uuid;

use crate::{
    BenchResult,
    figures::Times,
    table::{self, Aim},
};

const SERVER: ServerId = ServerId(Uuid::from_u128(1));
/// The number of documents with a history.
const DOCUMENTS: usize = 100;
/// The number of new documents that displace them, in each round.
const OTHERS: usize = 9_000;
const ROUNDS: usize = 3;
const WRITERS: usize = 64;
/// The time in which an idle replica stores what has left its cache.
const PAUSE: Duration = Duration::from_secs(4);

pub(crate) async fn measure() -> BenchResult<()> {
    println!("Edits of {DOCUMENTS} documents on one replica, after {OTHERS} others were created");
    for changes in [50, 1_500] {
        let directory = tempfile::tempdir()?;
        let store = SqliteStore::open(&directory.path().join("knot.db"))?;
        let (service, replica) = Service::start(SERVER, model::schema(), Box::new(store))?;
        edit_all(&replica, (0..DOCUMENTS).cycle().take(changes * DOCUMENTS)).await?;
        let (mut cold, mut warm) = (Times::default(), Times::default());
        for round in 1..=ROUNDS {
            edit_all(&replica, round * OTHERS..(round + 1) * OTHERS).await?;
            tokio::time::sleep(PAUSE).await;
            for document in 0..DOCUMENTS {
                for times in [&mut cold, &mut warm] {
                    let began = Instant::now();
                    edit(&replica, document).await?;
                    times.add(began);
                }
            }
        }
        service.stop().await;
        let label = format!("An edit of a document with {changes} changes that is not in memory");
        table::times(&label, cold.median(), ("In memory", warm.median()), Aim::AtMost(2.0));
        cold.print("  not in memory");
        warm.print("  in memory");
    }
    Ok(())
}

async fn edit_all(replica: &Replica, documents: impl Iterator<Item = usize>) -> BenchResult<()> {
    let edits = stream::iter(documents).map(|document| edit(replica, document));
    edits.buffer_unordered(WRITERS).try_collect::<()>().await
}

/// Changes one field. The first edit of a document sets another one too, which stays.
async fn edit(replica: &Replica, document: usize) -> BenchResult<()> {
    let id = Id::<Template>::from_uuid(Uuid::from_u128(u128::try_from(document)?));
    let text = rand::random::<u64>().to_string();
    let edit = move |template: &mut Edit<'_, Template>| {
        if template.image.is_empty() {
            template.set(Template::image, "debian:13".to_owned());
        }
        template.set(Template::description, text);
        Ok(())
    };
    replica.put(id, Author::Server(SERVER), edit).await?;
    Ok(())
}
