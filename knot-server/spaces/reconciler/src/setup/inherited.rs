//! Starts the space of a repository from the images that a former home has built, and that a keeper holds.
//!
//! With `persist: all`, the space then needs neither a build nor a registry. Otherwise knot builds
//! the image again, and uses these images only if that fails.

use futures_util::FutureExt as _;
use knot_backups::volumes::catalogue;
use knot_core::model::{Persist, Source};
use knot_engine::Images;
use knot_facts::failure::Failure;
use tokio::time::timeout;

use super::{Origin, Setup, saved::Saved};
use crate::images::Supply;

/// The name of the step in the log.
const STEP: &str = "pull";

impl Setup<'_> {
    /// Returns the image on which the restored system has run. The system has all its files, so a build would add nothing.
    pub(super) async fn resume(&self, images: &dyn Images) -> Option<Origin> {
        let Self { context, space, template, .. } = *self;
        let Source::Snapshot(source) = &space.fill.source else { return None };
        if template.persist != Persist::All || space.fill.placement != space.volumes_reset_at {
            return None;
        }
        let all = catalogue::of_id(&context.replica, space.id());
        let snapshot = all.into_iter().find(|one| one.reference == *source)?;
        let (mut saved, image) = self.inherited(images).await?;
        if saved.volumes_reset_at != snapshot.files_of || saved.generation > snapshot.generation {
            return None;
        }
        // Only a build gives a service the volumes that it needs on an older engine.
        if saved.recipe.has_mounted_binds()
            && !images.mounts_parts().await.ok()?
            && self.plan(&saved).services.iter().any(|service| !service.binds.is_empty())
        {
            return None;
        }
        self.follow_moves(images, &mut saved).boxed().await;
        self.initialize_again(images, &saved).boxed().await;
        // This start saves the image again, with the new volumes. The agent repeats no command in a system.
        saved.volumes_reset_at = space.volumes_reset_at;
        Some(Origin::Repository { saved, image, is_new: true })
    }

    /// Returns the description and the id of a former home's image, if today's template and host policy allow it.
    pub(super) async fn inherited(&self, images: &dyn Images) -> Option<(Box<Saved>, String)> {
        if Saved::find(images, self.space).await.is_some() {
            return None;
        }
        let supply = Supply::new(self.context, self.space, &**self.driver)?;
        let (limit, progress) = (self.context.options.start_deadline, self.reporter.progress(STEP));
        let provided = timeout(limit, supply.provide_built(&progress)).await.ok()?;
        if !provided.map_err(|Failure(why)| progress.line(why)).ok()? {
            return None;
        }
        let found = Saved::find_any(images, self.space).await;
        found.filter(|(saved, _)| {
            saved.is_current(self.space, self.template) && self.is_granted(saved)
        })
    }
}
