//! Measures what each space takes on a keeper, in the repositories of all homes.

use std::collections::BTreeMap;

use knot_backups::{
    keepers::Place,
    volumes::{catalogue, retention::Retention},
};
use knot_core::{
    id::{Id, ServerId},
    model::Space,
    replica::Replica,
};
use knot_facts::backups::members::document;
use knot_records::SpaceBackups;

use super::shares::Usage;
use crate::context::Context;

/// The ids of the snapshots of one space in one repository.
#[derive(Default)]
struct Snapshots {
    files: Vec<String>,
    history: Vec<String>,
}

/// Returns the usage of each space, without the repositories that cannot be read. Data that spaces share counts for one
/// of them, and as history only if no space needs it otherwise.
pub(super) async fn measure(context: &Context, keeper: ServerId) -> BTreeMap<Id<Space>, Usage> {
    let mut usages = BTreeMap::<Id<Space>, Usage>::new();
    for (repository, spaces) in recorded(&context.replica, keeper) {
        let mut groups = Vec::from_iter(spaces.values().map(|one| one.files.clone()));
        groups.extend(spaces.values().map(|one| one.history.clone()));
        let sizes = context.backups.sizes_in(&repository, groups).await.unwrap_or_else(|error| {
            tracing::warn!(%keeper, repository, %error, "measuring the copies on a keeper failed");
            Vec::new()
        });
        let pairs = sizes.iter().zip(sizes.iter().skip(spaces.len()));
        for (space, (files, history)) in spaces.keys().zip(pairs) {
            let usage = usages.entry(*space).or_default();
            usage.files += files;
            usage.history += history;
        }
    }
    usages
}

/// Returns the snapshots on a keeper by repository and space. It leaves out those of removed servers.
fn recorded(
    replica: &Replica,
    keeper: ServerId,
) -> BTreeMap<String, BTreeMap<Id<Space>, Snapshots>> {
    let mut all = BTreeMap::<String, BTreeMap<Id<Space>, Snapshots>>::new();
    let place = Place::Keeper(keeper);
    for space in catalogue::spaces(replica) {
        for (writer, record) in replica.all_records::<SpaceBackups>(SpaceBackups::subject(space)) {
            let here = place.filter(&record.snapshots);
            if here.is_empty() || replica.get(document(writer)).is_none() {
                continue;
            }
            let history = Retention::read(replica, space).judge(writer, &record, place, true).due;
            for one in here.iter().map(|one| &one.reference) {
                let ids = all.entry(one.repository.clone()).or_default().entry(space).or_default();
                let group = if history.contains(one) { &mut ids.history } else { &mut ids.files };
                group.push(one.id.clone());
            }
        }
    }
    all
}
