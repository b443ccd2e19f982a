//! Brings the files of a repository's new image into the volumes that would hide them, such as the home directory.

use std::{collections::BTreeMap, sync::Arc};

use knot_core::{
    agent::{
        builder::Request,
        files::OWN_PROGRAM,
        workspace::{BOTH_CHANGED, FROM_IMAGE, UPDATE_VOLUME},
    },
    model::{PullPolicy, Volume},
};
use knot_engine::{InstanceSpec, Mount, Progress};
use knot_facts::failure::Failure;
use knot_records::Omission;
use parking_lot::Mutex;

use super::Setup;
use crate::files::volumes::missing;

/// The directory in which the builder has the volumes. It hides nothing of the image.
const VOLUMES: &str = "/.knot-volumes";
/// Maximum number of files that an omission names.
const MAX_NAMED: usize = 3;

impl Setup<'_> {
    /// Returns whether the volume with this name has held files of the space.
    pub(super) fn has_existed(&self, name: &str) -> bool {
        let volume = self.context.replica.get(Volume::id_of(self.space.id(), name));
        volume.is_some_and(|volume| missing::has_existed(self.context, self.space, &volume))
    }

    /// Returns whether the volume with this name has files on the engine. It may be a cache.
    pub(super) fn has_files(&self, name: &str) -> bool {
        let volume = self.context.replica.get(Volume::id_of(self.space.id(), name));
        volume.is_some_and(|volume| missing::has_files(self.context, self.space, &volume))
    }

    /// Updates some volumes of an instance from its image. Each has a name and a mount point.
    pub(super) async fn update_volumes(
        &self,
        instance: &InstanceSpec,
        volumes: &[(String, String)],
    ) {
        if volumes.is_empty() {
            return;
        }
        let step = self.reporter.begin("update volumes").await;
        let (kept, log) = (Arc::new(Mutex::new(Vec::new())), step.progress.clone());
        let shared = Arc::clone(&kept);
        let progress = Progress::new(move |text| {
            let mut kept = shared.lock();
            kept.extend(
                text.lines().filter_map(|line| line.strip_prefix(BOTH_CHANGED)).map(str::to_owned),
            );
            kept.truncate(MAX_NAMED + 1);
            log.line(text);
        });
        let updated = step.with(self.run_update(instance, volumes, &progress).await);
        let mut kept = std::mem::take(&mut *kept.lock());
        if let Some(further) = kept.get_mut(MAX_NAMED) {
            "and others, which the log names".clone_into(further);
        }
        let (what, why) = match updated {
            Ok(()) if kept.is_empty() => return,
            Ok(()) => (
                kept.join(", "),
                format!(
                    "the space keeps yours, which differ; the image's files are beside them, as NAME{FROM_IMAGE}"
                ),
            ),
            Err(Failure(why)) => {
                ("its new files in volumes".to_owned(), format!("{why}; a rebuild tries again"))
            }
        };
        self.reporter.omit([Omission { source: "the new image".to_owned(), what, why }]);
    }

    async fn run_update(
        &self,
        instance: &InstanceSpec,
        volumes: &[(String, String)],
        progress: &Progress,
    ) -> Result<(), Failure> {
        let (image, pull) = (instance.image.clone(), Some(PullPolicy::Never));
        let (mut spec, mut programs) =
            (InstanceSpec { image, pull, ..self.builder_spec() }, Vec::new());
        for Mount { volume, path } in &instance.mounts {
            if volumes.iter().any(|(name, _)| *name == volume.name) {
                let aside = format!("{VOLUMES}/{}", volume.name);
                programs
                    .push([OWN_PROGRAM, UPDATE_VOLUME, path, &aside].map(str::to_owned).to_vec());
                spec.mounts.push(Mount { volume: volume.clone(), path: aside });
            }
        }
        let request =
            Request::Run { programs, environment: BTreeMap::new(), directory: "/".to_owned() };
        self.start_builder(spec).await?.perform(request, &[], progress).await
    }
}
