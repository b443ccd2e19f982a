//! Finds the applied recipe and its images, wherever the files of the space have come from.
//!
//! Without the images, the home builds that recipe again. It also does so if the template's image below it has
//! changed, or if the host policy denies what the build has used.
//!
//! Releases up to 0.3 keep the recipe only in the label of an image. A start copies such a label into the volume.

use futures_util::FutureExt as _;
use knot_backups::volumes::catalogue;
use knot_core::{
    generation::Generation,
    model::{Placement, Repository, Source},
};
use knot_engine::Images;
use knot_facts::failure::Failure;
use tokio::time::timeout;

use super::{Origin, Setup, Watched, applied::Applied, construct::Again, saved::Saved};
use crate::{context::own_images, images::Supply};

/// The name of the step in the log.
const STEP: &str = "pull";

/// The applied recipe, as a start finds it.
#[derive(Default)]
pub(super) struct Found {
    /// `None` if the checkout had no configuration.
    pub(super) saved: Option<Box<Saved>>,
    /// The id of its saved image, if the engine has that and the images of the services.
    image: Option<String>,
    /// Whether the volume has yet to get it.
    is_unstored: bool,
}

/// Why a start cannot use the applied recipe.
pub(super) struct Unusable {
    pub(super) why: String,
    /// Whether another start would fail too.
    pub(super) needs_rebuild: bool,
}

impl From<Failure> for Unusable {
    fn from(Failure(why): Failure) -> Self {
        Self { why, needs_rebuild: false }
    }
}

/// The origin of the space's files.
#[derive(Clone, Copy)]
struct Files {
    volumes_reset_at: Placement,
    /// The last generation that can have used them before they came into these volumes, if they came from elsewhere.
    arrived_after: Option<Generation>,
    /// The generation of this start.
    now: Generation,
}

impl Files {
    /// Returns whether a label is the recipe of the files, in place of one from the generation `stored`.
    fn follow(self, label: &Saved, stored: Option<Generation>) -> bool {
        let is_older = label.build.is_none();
        let is_of_volumes = label.volumes_reset_at == self.volumes_reset_at;
        let fits = is_of_volumes
            || (is_older && self.arrived_after.is_some_and(|last| label.generation <= last));
        // An older server builds without writing the volume.
        fits && stored
            .is_none_or(|at| is_older && at < label.generation && label.generation < self.now)
    }
}

/// Returns whether a request to rebuild waits. Older servers may leave `rebuilt` as it is, so a recipe that one of them
/// has `read` after the request ends it too. A copy inherits the generations of its original, which can exceed `now`.
fn is_asked(
    rebuild: Generation,
    rebuilt: Generation,
    read: Option<Generation>,
    now: Generation,
) -> bool {
    rebuild > rebuilt && read.is_none_or(|at| at <= rebuild || at >= now)
}

impl Setup<'_> {
    /// Returns whether users have asked to replace this recipe.
    pub(super) fn is_rebuild_asked(&self, saved: Option<&Saved>) -> bool {
        let read = match saved {
            Some(saved) => saved.build.is_none().then_some(saved.generation),
            None => self.reporter.read(|status| status.without_config),
        };
        is_asked(self.space.rebuild, self.space.rebuilt, read, self.plain.launch.generation)
    }

    /// Finds the applied recipe, and gets its images. Returns `None` if no start has applied one to these files.
    pub(super) async fn find_applied(&self, images: &dyn Images) -> Result<Option<Found>, Failure> {
        if self.is_marked(None) {
            return Ok(Some(Found::default()));
        }
        let label = Saved::find_any(images, self.space).await.map(|(saved, _)| saved);
        if let Some(saved) = label.as_deref().filter(|saved| self.is_marked(Some(*saved))) {
            let image = self.provide_images(images, saved).await;
            return Ok(Some(Found { saved: label, image, is_unstored: false }));
        }
        let stored = self.read_applied(images).await?.map(|applied| applied.saved);
        let files = self.files();
        let label = label.filter(|label| match &stored {
            Some(Some(saved)) => files.follow(label, Some(saved.generation)),
            // Only a rebuild can have found a configuration since.
            Some(None) => files.follow(label, Some(self.space.rebuild)),
            None => files.follow(label, None),
        });
        let is_unstored = label.is_some() || stored.is_none();
        let has_none = self.reporter.read(|status| status.without_config).is_some();
        let saved = match (label, stored) {
            (_, None) if has_none => None,
            (Some(label), _) => Some(label),
            (None, Some(saved)) => saved,
            (None, None) => match self.fetch_older(images, files).await {
                None => return Ok(None),
                saved => saved,
            },
        };
        let image = match &saved {
            Some(saved) => self.provide_images(images, saved).await,
            None => None,
        };
        Ok(Some(Found { saved, image, is_unstored }))
    }

    /// Returns the image of the applied recipe, which it builds again if necessary.
    pub(super) async fn resume(
        &self,
        images: &dyn Images,
        repository: &Repository,
        Found { saved, image, is_unstored }: Found,
    ) -> Result<Origin, Unusable> {
        let is_marked = self.is_marked(saved.as_deref());
        if is_unstored {
            let applied = Applied { saved: saved.clone(), ..Applied::default() };
            self.write_applied(images, &applied).await?;
        }
        self.end_request().await?;
        // The clone is complete, so a pull request no longer gets credentials.
        self.reporter.update(|status| status.head = Some(status.head.take().unwrap_or_default()));
        let Some(mut saved) = saved else {
            self.mark(None);
            return Ok(Origin::unread(true));
        };
        let image = match image {
            Some(image) => Some((image, false)),
            None if is_marked => self.unsaved_image(images, &saved).await.map(|id| (id, true)),
            None => None,
        };
        let can_run = self.is_granted(&saved) && self.can_bind(images, &saved).await?;
        let (image, is_new) = match image.filter(|_| can_run) {
            Some(image) if saved.is_on(self.template) => image,
            image => match (self.build_again(images, repository, &saved).await, image) {
                (Ok(origin), _) => return Ok(origin),
                (Err(unusable), None) => return Err(unusable),
                (Err(unusable), Some(image)) => {
                    self.report_unusable(unusable, "its previous image");
                    image
                }
            },
        };
        self.mark(Some(&*saved));
        if !is_marked {
            let before = saved.recipe.clone();
            self.follow_moves(images, &mut saved).boxed().await;
            if saved.recipe != before {
                // The label lacks the change, so the next start must repeat it.
                self.reporter.update(|status| status.applied = None);
            }
        }
        self.initialize_again(images, &saved).boxed().await;
        Ok(Origin::Repository { saved, image, is_new })
    }

    /// Records that the space runs another image than its recipe asks for.
    pub(super) fn report_unusable(&self, Unusable { why, needs_rebuild }: Unusable, instead: &str) {
        let name = &self.space.name;
        let remedy = match needs_rebuild {
            true => format!("only `knot space rebuild {name}` can help"),
            false => format!("run `knot space restart {name}` to try again, or rebuild it"),
        };
        self.lacks_image(format!("{why}. The space runs {instead}; {remedy}"));
    }

    async fn build_again(
        &self,
        images: &dyn Images,
        repository: &Repository,
        saved: &Saved,
    ) -> Result<Origin, Unusable> {
        let sources = self.read_applied(images).await?.unwrap_or_default().sources;
        let (again, mut watched) = (Again::new(saved, sources), Watched::clone(&saved.watched));
        let built = self.build(images, repository, Some(saved), Some(&again), &mut watched).await;
        let (origin, applied) = built.map_err(|Failure(why)| Unusable {
            why: format!("building the image again failed: {why}"),
            needs_rebuild: again.has_changed(),
        })?;
        self.write_applied(images, &applied).await?;
        Ok(origin)
    }

    /// Returns the id of a recipe's saved image. Gets the images from other spaces and servers if necessary.
    async fn provide_images(&self, images: &dyn Images, saved: &Saved) -> Option<String> {
        let identity = saved.identity();
        let is_wanted = |label: &Saved| label.identity() == identity;
        if let Some((label, id)) = Saved::find_any(images, self.space).await
            && is_wanted(&label)
            && self.has_service_images(images, saved).await
        {
            return Some(id);
        }
        self.fetch_built(images, is_wanted).await.map(|(_, id)| id)
    }

    /// Returns the recipe of files that an older server has left without a volume for it.
    async fn fetch_older(&self, images: &dyn Images, files: Files) -> Option<Box<Saved>> {
        if files.arrived_after.is_none() && files.volumes_reset_at == self.space.placement {
            return None;
        }
        let is_wanted = |label: &Saved| label.build.is_none() && files.follow(label, None);
        self.fetch_built(images, is_wanted).await.map(|(saved, _)| saved)
    }

    async fn fetch_built(
        &self,
        images: &dyn Images,
        is_wanted: impl Fn(&Saved) -> bool + Sync,
    ) -> Option<(Box<Saved>, String)> {
        let supply = Supply::new(self.context, self.space, &**self.driver)?;
        let (limit, progress) = (self.context.options.start_deadline, self.reporter.progress(STEP));
        let accepts =
            |label: &str| serde_json::from_str::<Saved>(label).is_ok_and(|one| is_wanted(&one));
        if timeout(limit, supply.provide_built(&accepts, &progress).boxed()).await != Ok(true) {
            return None;
        }
        Saved::find_any(images, self.space).await
    }

    /// Returns the image in which the creation commands have yet to succeed, if it was built here in this term.
    async fn unsaved_image(&self, images: &dyn Images, saved: &Saved) -> Option<String> {
        let is_of_term = saved.generation.term == self.plain.launch.generation.term;
        let base = saved.base.as_deref().filter(|_| is_of_term)?;
        let image = images.inspect(base).await.ok()??;
        self.has_service_images(images, saved).await.then_some(image.id)
    }

    async fn has_service_images(&self, images: &dyn Images, saved: &Saved) -> bool {
        for service in saved.recipe.service_names() {
            let name = images.own_name(&own_images::of_service(self.space.id(), &service));
            if matches!(images.inspect(&name).await, Ok(None)) {
                return false;
            }
        }
        true
    }

    /// Returns `false` if services need volumes in place of binds on this engine. Only a build gives them those.
    async fn can_bind(&self, images: &dyn Images, saved: &Saved) -> Result<bool, Failure> {
        Ok(!saved.recipe.has_mounted_binds()
            || images.mounts_parts().await?
            || self.plan(saved).services.iter().all(|service| service.binds.is_empty()))
    }

    fn files(&self) -> Files {
        let (space, now) = (self.space, self.plain.launch.generation);
        let is_filled = space.fill.placement == space.volumes_reset_at
            && space.fill.placement != Placement::default();
        let arrived_after = match &space.fill.source {
            _ if !is_filled => None,
            Source::Copy => Some(Generation { term: u64::MAX, n: u64::MAX }),
            Source::Snapshot(source) => catalogue::all(&self.context.replica)
                .into_iter()
                .find(|one| one.reference == *source)
                .map(|one| one.generation),
        };
        Files { volumes_reset_at: space.volumes_reset_at, arrived_after, now }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use uuid::Uuid;

    use super::*;

    fn at(n: u64) -> Generation {
        Generation { term: 1, n }
    }

    fn volumes(term: u64) -> Placement {
        Placement { term, ..Placement::default() }
    }

    fn label(n: u64, term: u64, is_older: bool) -> Saved {
        let label = json!({
            "recipe": {}, "config": "", "watched": {}, "omissions": [],
            "generation": at(n), "volumes_reset_at": volumes(term),
            "build": (!is_older).then_some(Uuid::nil()),
        });
        serde_json::from_str(&label.to_string()).unwrap()
    }

    #[test]
    fn only_a_waiting_request_reads_the_checkout() {
        for (rebuild, rebuilt, read, expected) in [
            (0, 0, None, false),
            (3, 0, None, true),
            // Also after the restore of a backup from before that rebuild.
            (3, 3, Some(1), false),
            // An older server has carried it out.
            (3, 0, Some(4), false),
            (3, 0, Some(3), true),
            // The generation is that of a copy's original.
            (3, 0, Some(9), true),
        ] {
            let is_asked = is_asked(at(rebuild), at(rebuilt), read.map(at), at(5));
            assert_eq!(is_asked, expected, "{rebuild} {rebuilt} {read:?}");
        }
    }

    #[test]
    fn a_label_counts_only_if_the_volume_cannot_know_better() {
        let kept = Files { volumes_reset_at: volumes(2), arrived_after: None, now: at(9) };
        let restored = Files { arrived_after: Some(at(4)), ..kept };
        for (row, (files, label, stored, expected)) in [
            (kept, label(3, 2, true), None, true),
            (kept, label(3, 2, false), None, true),
            // The volumes have begun empty.
            (kept, label(3, 1, true), None, false),
            (restored, label(3, 1, true), None, true),
            // The image is newer than the backup.
            (restored, label(5, 1, true), None, false),
            (restored, label(3, 1, false), None, false),
            // An older server has built since the volume was written.
            (kept, label(3, 2, true), Some(2), true),
            (kept, label(3, 2, true), Some(3), false),
            (kept, label(3, 2, false), Some(2), false),
        ]
        .into_iter()
        .enumerate()
        {
            assert_eq!(files.follow(&label, stored.map(at)), expected, "row {row}");
        }
    }
}
