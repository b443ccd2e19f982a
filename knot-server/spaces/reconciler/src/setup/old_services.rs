//! Remembers the Compose services that a space has had since release 0.2.0 or earlier.
//!
//! They keep that release's results over every rebuild: their place on `localhost`, their limits and their images. A space
//! that 0.3.0 has built has none, because its files may rely on addresses of their own.
//!
//! The description of the image names them. Another home or a copy lacks that image, so homes also publish a record.

use std::{collections::BTreeSet, iter::successors, sync::Arc, time::Duration};

use knot_backups::volumes::catalogue;
use knot_core::{
    generation::Generation,
    id::{DocId, Id, Kind},
    model::{Space, SpaceStatus},
    replica::{Doc, EditError, Replica},
};
use knot_facts::failure::Failure;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::saved::Saved;
use crate::context::Context;

/// The kind of the subjects of the records. No document has this kind.
const KIND: Kind = Kind::new("old-services");
/// Maximum number of copies and undeletes to follow back.
const MAX_ANCESTORS: usize = 64;
/// The time between two attempts to read the images of stopped spaces.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The old services of a space in one generation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct OldServices {
    generation: Generation,
    names: BTreeSet<String>,
}

impl OldServices {
    fn of_image(saved: &Saved) -> Self {
        Self { generation: saved.generation, names: saved.old_services() }
    }

    /// Reads the last start that has run a repository's image. Only later releases record its basis; the result is then
    /// older than every image.
    fn of_starts(records: impl Iterator<Item = SpaceStatus>) -> Option<Self> {
        let starts = records.filter_map(|status| {
            let workspace = status.workspace.filter(|one| one.config.is_some())?;
            status.provisioned.map(|_| (status.generation, status.basis, workspace.services))
        });
        Some(match starts.max_by_key(|(generation, ..)| *generation)? {
            (generation, None, services) => {
                Self { generation, names: services.into_iter().collect() }
            }
            (_, Some(_), _) => Self::default(),
        })
    }

    /// Returns the newest state that a record or the image shows.
    fn newest(replica: &Replica, space: Id<Space>, image: Option<&Saved>) -> Option<Self> {
        let starts = replica.all_records::<SpaceStatus>(space).into_iter().map(|(_, one)| one);
        let published = replica.all_records::<Self>(subject(space)).into_iter().map(|(_, one)| one);
        let all =
            Self::of_starts(starts).into_iter().chain(published).chain(image.map(Self::of_image));
        all.max_by_key(|one| one.generation)
    }
}

/// Returns the old services of a space, which has this `image` here. Before its first build, it has those of the space
/// whose files it has begun with.
pub(super) fn of(replica: &Replica, space: &Doc<Space>, image: Option<&Saved>) -> BTreeSet<String> {
    let inherited = || {
        let before =
            |id: &Id<Space>| ancestor(replica, &replica.get(*id).or_else(|| replica.deleted(*id))?);
        let mut ancestors = successors(ancestor(replica, space), before).take(MAX_ANCESTORS);
        ancestors.find_map(|id| OldServices::newest(replica, id, None))
    };
    OldServices::newest(replica, space.id(), image).or_else(inherited).unwrap_or_default().names
}

/// Returns the space that was undeleted, copied or restored as this one.
fn ancestor(replica: &Replica, space: &Doc<Space>) -> Option<Id<Space>> {
    space.predecessor().or_else(|| catalogue::origin(replica, space))
}

/// Publishes the old services of a space, which has this `image` here. A space without Compose needs no record.
pub(super) async fn publish(
    context: &Context,
    space: &Doc<Space>,
    image: Option<&Saved>,
) -> Result<(), EditError> {
    let Context { replica, me, .. } = context;
    if image.is_some_and(|saved| saved.recipe.networking_of(None).names.is_empty()) {
        return Ok(());
    }
    let own = replica.record::<OldServices>(subject(space.id()), *me);
    match OldServices::newest(replica, space.id(), image).filter(|now| own.as_ref() != Some(now)) {
        Some(now) => replica.publish_record(subject(space.id()), &now).await,
        None => Ok(()),
    }
}

/// Publishes the old services of the spaces that earlier releases have started here. These may move before their next start.
pub(crate) async fn find_old_services(context: Arc<Context>) {
    let search = async {
        let mut spaces = context.replica.list::<Space>();
        spaces.retain(|space| space.repository.is_some() && space.placement.server == context.me);
        while !spaces.is_empty() {
            for space in std::mem::take(&mut spaces) {
                if !context.freshness.of(space.id()).may_act()
                    || examine(&context, &space).await.is_err()
                {
                    spaces.push(space);
                }
            }
            sleep(RETRY_DELAY).await;
        }
    };
    context.stop.run_until_cancelled(search).await;
}

async fn examine(context: &Context, space: &Doc<Space>) -> Result<(), Failure> {
    let Context { replica, me, engines, .. } = context;
    let status = replica.record::<SpaceStatus>(space.id(), *me).unwrap_or_default();
    let driver = status.driver.parse().ok().and_then(|platform| engines.driver(platform));
    let is_known = replica.record::<OldServices>(subject(space.id()), *me).is_some();
    let Some(images) = driver.and_then(|driver| driver.images()).filter(|_| !is_known) else {
        return Ok(());
    };
    let image = Saved::read(images, space).await?.map(|(saved, _)| saved);
    Ok(publish(context, space, image.as_deref()).await?)
}

fn subject(space: Id<Space>) -> DocId {
    DocId { kind: KIND, uuid: space.uuid() }
}

#[cfg(test)]
mod tests {
    use knot_core::{clock::Timestamp, model::WorkspaceStatus};

    use super::*;

    #[test]
    fn only_the_last_start_says_whether_services_are_old() {
        let start = |term, has_basis: bool| {
            let (config, services) = (Some(String::new()), vec!["db".to_owned()]);
            SpaceStatus {
                generation: Generation { term, n: 1 },
                provisioned: Some(Timestamp::default()),
                basis: has_basis.then(Box::default),
                workspace: Some(Box::new(WorkspaceStatus {
                    config,
                    services,
                    ..Default::default()
                })),
                ..SpaceStatus::default()
            }
        };
        let count = |all: Vec<SpaceStatus>| {
            OldServices::of_starts(all.into_iter()).map(|one| one.names.len())
        };
        // A start of any release lacks its basis until it has an instance.
        let begun = SpaceStatus { provisioned: None, ..start(2, false) };
        assert_eq!(count(vec![begun.clone()]), None);
        assert_eq!(count(vec![start(1, false), begun]), Some(1));
        assert_eq!(count(vec![start(1, false), start(2, true)]), Some(0));
    }
}
