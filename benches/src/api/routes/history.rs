//! Gives the spaces of a cluster their edits, and the activity log an entry for each. The library does that many
//! times as fast as the API.

use std::path::Path;

use futures_util::future::{join_all, try_join_all};
use knot_api::{ActivityEntry, ActivityObject};
use knot_core::{
    id::{Author, ChangeHash},
    model::{self, Space},
    net::identity::Identity,
    replica::Service,
    store::sqlite::SqliteStore,
};
use knot_server_monitoring::activity::{DATABASE, Log};
use tokio::time::sleep;

use crate::{
    BenchResult,
    api::population::{Credential, Population},
};

/// The number of edits at a time.
const BATCH: usize = 4_000;
/// The number of spaces that take turns until they have all their edits. The replica keeps that many in memory.
const GROUP: usize = 200;

/// Edits all spaces equally often, while the first server is down. The others fetch the result from it.
pub(super) async fn fill(population: &mut Population, edits: usize) -> BenchResult<()> {
    let edit = population.edits(Credential::Token).into_iter().next().ok_or("no space")?;
    population.carry_out(edit).await?;
    let newest = population.cluster.get(0, "/activity?limit=1").await?;
    let model: ActivityEntry =
        serde_json::from_value(newest.pointer("/entries/0").cloned().unwrap_or_default())?;
    let model = ActivityEntry { id: String::new(), time: String::new(), ..model };
    let cluster = &mut population.cluster;
    cluster.kill(0);
    write(cluster.field(0, "data").as_ref(), &model, edits).await?;
    cluster.restart_with(0, &["--http-url", super::guest::ORIGIN]);
    while cluster.get(0, "/me").await.is_err() {
        sleep(crate::dev::TIMEOUT / 1_000).await;
    }
    population.settle().await
}

async fn write(data: &Path, model: &ActivityEntry, edits: usize) -> BenchResult<()> {
    let server = Identity::load(data)?.server;
    let log = Log::open(&data.join(DATABASE), server, &model.server.name)?;
    let (service, replica) = Service::start(
        server,
        model::schema(),
        Box::new(SqliteStore::open(&data.join("knot.db"))?),
    )?;
    let author = Author::User(model.user.as_ref().ok_or("no user")?.id.parse()?);
    let spaces = replica.list::<Space>();
    let turns = spaces
        .chunks(GROUP)
        .flat_map(|group| group.iter().cycle().zip(0..edits * group.len() / spaces.len()));
    let turns = Vec::from_iter(turns);
    for batch in turns.chunks(BATCH) {
        let edited = batch.iter().map(|&(space, n)| {
            replica.edit(space.id(), author, move |edit| {
                edit.set(Space::note, n.to_string());
                Ok(())
            })
        });
        let entries =
            batch.iter().zip(try_join_all(edited).await?).map(|((space, _), committed)| {
                let object = ActivityObject {
                    kind: "space".to_owned(),
                    id: space.id().to_string(),
                    name: space.name.clone(),
                    change: committed.heads.first().map(ChangeHash::to_string),
                    ..ActivityObject::default()
                };
                log.record(ActivityEntry { objects: vec![object], ..model.clone() })
            });
        join_all(entries).await;
    }
    service.stop().await;
    Ok(())
}
