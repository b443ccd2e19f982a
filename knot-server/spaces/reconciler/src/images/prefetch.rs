//! Gets the images of a space on its keeper: from the engine, from a registry, or else from another server.

use std::time::Duration;

use knot_backups::keepers;
use knot_core::{id::Id, model::Space};
use knot_engine::{Capacity, Cargo, Progress};
use knot_facts::{
    failure::Failure,
    host_policy,
    image_stock::{self, Item, KEPT, Needed, Role},
    mask::Mask,
    resolved_template::{ResolvedTemplate, resolve, secret_values},
    systems::key_of,
};
use tokio::time::timeout;

use super::{
    Supply, named_in,
    queue::{Fetch, Queue, Turn},
};
use crate::{context::Context, files::Storage};

/// One of this many parts of an engine's disk stays free for its own spaces.
const RESERVED_PART: u64 = 10;
/// The minimum and the maximum of that reserve, in bytes.
const RESERVE: (u64, u64) = (1 << 30, 10 << 30);
/// How long copying an image from other servers may take, in addition to the time for its bytes.
const COPY_DEADLINE: Duration = Duration::from_secs(60 * 60);
/// The slowest rate that completes such a copy, in bytes per second.
const MIN_RATE: u64 = 64 << 10;

/// Gets each needed image that the engine lacks, and corrects `held`. Returns the first failure.
pub(super) async fn all(
    context: &Context,
    queue: &Queue,
    id: Id<Space>,
    needed: &Needed,
    held: &mut Vec<Item>,
) -> Result<(), Failure> {
    let Storage { space, template, driver, .. } = queue.ask(Storage::of(context, id)).await?;
    let Some(supply) = Supply::new(context, &space, &*driver) else {
        return Err(Failure("the template has changed its platform; restart the space".to_owned()));
    };
    let mut outcome = Ok(());
    for item in &needed.images {
        let image = item.on_keeper(id);
        let fetched = match queue.ask(supply.shipping.has(&image)).await? {
            true => Ok(()),
            false => supply.prefetch(queue, item, &template, needed).await,
        };
        held.retain(|one| one != item);
        held.extend(fetched.is_ok().then(|| item.clone()));
        outcome = outcome.and(fetched);
    }
    outcome.map_err(|Failure(why)| {
        // The name of an image may contain a secret.
        let mut mask = Mask::default();
        let secrets = secret_values(context.net.keyring(), &space, &template);
        secrets.iter().for_each(|value| mask.add_pieces(value));
        Failure(mask.text(&why))
    })
}

impl Supply<'_> {
    async fn prefetch(
        &self,
        queue: &Queue,
        item: &Item,
        template: &ResolvedTemplate,
        needed: &Needed,
    ) -> Result<(), Failure> {
        let Self { context, space, .. } = *self;
        let (into, progress) = (item.on_keeper(space.id()), Progress::ignored());
        if queue.ask(self.reuse(item, &into)).await? {
            return Ok(());
        }
        let (owner, tag, size) = (space.owner(), item.tag(), item.size);
        let turn = queue.admit(Fetch { space: space.id(), owner, tag, size }).await;
        // Another space may have fetched the image during that wait.
        if queue.ask(self.reuse(item, &into)).await? {
            return Ok(());
        }
        let template = resolve(context.net.keyring(), space, template, needed.generation)?;
        let policy = host_policy::current(&context.replica);
        if let Some(violation) = host_policy::violations(&policy, &template).into_iter().next() {
            return Err(violation.into());
        }
        self.check_room(&turn, size).await?;
        let named = named_in(&template).remove(&item.slot);
        if let Some(spec) =
            named.filter(|spec| item.role == Role::Named && key_of(&spec.image) == item.key)
        {
            let provided = self.images.provide(&spec, &progress);
            if let Ok(Ok(image)) = timeout(context.options.start_deadline, provided).await {
                return Ok(self.images.keep(&image.id, &item.short(space.id())).await?);
            }
        }
        // The keepers come second: they may hold another version under a template's name.
        let mut sources =
            Vec::from_iter(self.former_homes().into_iter().map(|home| (home, item.on_home())));
        for (server, held) in image_stock::all_held(&context.replica, space.id()) {
            if held == *item && self.can_ask(server) {
                sources.push((server, into.clone()));
            }
        }
        let deadline = COPY_DEADLINE.saturating_add(Duration::from_secs(size / MIN_RATE));
        let late = |_| {
            Failure(format!(
                "copying it took more than {} min; an admin can check the engines, and the link between the servers",
                deadline.as_secs() / 60
            ))
        };
        if timeout(deadline, self.ship(sources, &into, &progress)).await.map_err(late)?? {
            return Ok(());
        }
        Err(Failure(
            "no reachable server of its architecture has the image; restart the space, or ask an admin to add such a server"
                .to_owned(),
        ))
    }

    /// Holds an image that the engine has, perhaps under another id for another space. Returns `false` if it has none.
    async fn reuse(&self, item: &Item, into: &Cargo) -> Result<bool, Failure> {
        if self.shipping.alias(&item.on_home(), into).await? {
            return Ok(true);
        }
        let (own, tag) = (self.images.list_own().await?, item.tag());
        let same =
            own.into_iter().find(|one| one.short.starts_with(KEPT) && one.short.ends_with(&tag));
        let Some(same) = same else { return Ok(false) };
        Ok(self.shipping.alias(&Cargo::Own { short: same.short }, into).await?)
    }

    async fn check_room(&self, turn: &Turn<'_>, size: u64) -> Result<(), Failure> {
        let capacity = match self.driver.disk() {
            Some(disk) => disk.capacity().await?,
            None => None,
        };
        let of_data =
            || keepers::status(&self.context.replica, self.context.me).map(|status| status.room);
        // An engine stores the archive before it unpacks the layers.
        let wanted = size.saturating_mul(2);
        if capacity.map(room).or_else(of_data).is_some_and(|room| !turn.reserve(wanted, room)) {
            return Err(Failure(format!(
                "its engine has no room for {} MiB; an admin can free disk space there",
                wanted.div_ceil(1 << 20)
            )));
        }
        Ok(())
    }
}

/// Returns how many bytes of an engine's disk the images of other servers' spaces may still take.
fn room(disk: Capacity) -> u64 {
    disk.room().saturating_sub((disk.size() / RESERVED_PART).clamp(RESERVE.0, RESERVE.1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kept_images_leave_a_reserve_on_the_engine() {
        for (used, free, expected) in [(2, 3, 2), (30, 20, 15), (46, 4, 0), (900, 100, 90)] {
            assert_eq!(room(Capacity::new(used << 30, free << 30)) >> 30, expected);
        }
    }
}
