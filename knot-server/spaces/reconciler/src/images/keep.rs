//! Holds, on a keeper, the images of the spaces that it keeps. A tag protects each from `docker system prune`.
//!
//! After a prune with `--all`, the keeper fetches them again within ten minutes. It fetches nothing
//! for a template that the host policy refuses, and leaves a tenth of the engine's disk free, from
//! 1 to 10 GiB. It removes the tags once the next keeper has the images.
//! It also removes them if the space has no kept copy. An image from a registry then stays like any fetched image.

use std::sync::Arc;

use knot_backups::keepers::{self, Mode};
use knot_core::{
    id::Id,
    model::{Space, SpaceBackups},
};
use knot_engine::OwnImage;
use knot_facts::{
    failure::Failure,
    image_stock::{Held, KEPT, Needed},
};

use super::{duty::Duty, prefetch, rounds};
use crate::{context::Context, files::shorten};

/// Fetches and releases images, one at a time, until the server stops.
pub(crate) async fn keep_images(context: Arc<Context>) {
    let work = async {
        context.freshness.watch().wait_for(|freshness| freshness.may_act()).await.ok();
        let mut rounds = rounds(&context, &[SpaceBackups::KIND, Needed::KIND, Held::KIND]);
        loop {
            let (spaces, is_complete) = rounds.next().await;
            let mut must_sweep = is_complete && keepers::mode(&context.replica) == Mode::On;
            for space in spaces {
                let before = Held::of(&context.replica, space, context.me);
                let held = update(&context, space, before.clone(), is_complete).await;
                let is_recorded = held == before
                    || context.replica.publish_record(Held::subject(space), &held).await.is_ok();
                rounds.note(space, held.failure.is_some() || !is_recorded);
                must_sweep |= before.images.iter().any(|item| !held.images.contains(item));
                tokio::task::consume_budget().await;
            }
            if must_sweep {
                sweep(&context).await;
            }
        }
    };
    context.stop.run_until_cancelled(work).await;
}

/// Returns this server's next record. If `must_verify` is set, it also replaces images that the engine has lost.
async fn update(context: &Context, space: Id<Space>, mut held: Held, must_verify: bool) -> Held {
    let needed = Needed::of(&context.replica, space);
    if needed.images.is_empty() {
        return Held::default();
    }
    let duty = Duty::of(&context.replica, space, &needed);
    let has_failed = held.failure.take().is_some();
    if duty.fetches && (must_verify || has_failed || !held.covers(&needed)) {
        let fetched = Box::pin(prefetch::all(context, space, &needed, &mut held.images)).await;
        held.failure = fetched.err().map(|Failure(why)| shorten(&why));
    }
    held.images = duty.retained(&held, &needed);
    held
}

/// Removes the tags that this server's records do not name.
async fn sweep(context: &Context) {
    let engines =
        Vec::from_iter(context.engines.drivers().filter_map(|(_, driver)| driver.images()));
    for images in engines {
        for OwnImage { short, .. } in images.list_own().await.unwrap_or_default() {
            let Some(space) = space_of(&short) else { continue };
            let held = Held::of(&context.replica, space, context.me).images;
            let is_held = held.iter().any(|item| item.short(space) == short);
            if !is_held && let Err(error) = images.remove_own(&short).await {
                tracing::warn!(image = short, %error, "removing a kept image failed");
            }
        }
    }
}

fn space_of(short: &str) -> Option<Id<Space>> {
    let (id, _) = short.strip_prefix(KEPT)?.split_once(':')?;
    id.parse().ok().map(Id::from_uuid)
}
