//! Stores the applied recipe in a volume of the space. So each copy, move and backup has the recipe of its files.
//!
//! The recipe is sealed, because it names what the host policy has granted, and a space can alter its own backups.
//! The label of an image repeats the recipe. Once the home's record marks both as equal, a start reads only the label.

use std::collections::{BTreeMap, BTreeSet};

use knot_core::{
    id::Id,
    model::{Persist, Space, SystemVolume},
    secrets::{Sealed, SecretLocation},
};
use knot_engine::{Images, InstanceSpec, VolumeSpec};
use knot_facts::failure::Failure;
use serde::{Deserialize, Serialize};

use super::{Setup, saved::Saved};
use crate::files::volumes::{self, missing};

/// The mount point of the volume. With the mount, the agent can back the space up without a helper.
const PATH: &str = "/.recipe";
/// The name of the file in the volume.
const FILE: &str = "sealed";
/// Maximum size of that file, in bytes.
const MAX_LEN: usize = 16 << 20;
/// Maximum size of the [`Sources::files`] together, in bytes.
const MAX_SOURCES: usize = 1 << 20;

/// The content of the volume.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Applied {
    /// `None` if the checkout had no configuration.
    pub(super) saved: Option<Box<Saved>>,
    pub(super) sources: Sources,
}

/// The parts of the checkout that a build has used.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Sources {
    /// The text of the configuration's files, by path. Of others, the recipe has only a digest.
    pub(super) files: BTreeMap<String, String>,
    /// The digests of build contexts and local Features. Releases up to 0.3 have recorded none.
    pub(super) inputs: Option<BTreeSet<String>>,
}

impl Sources {
    /// Keeps a file, unless it is not text or exceeds the limit.
    pub(super) fn add(&mut self, path: &str, content: &[u8]) {
        let used: usize = self.files.values().map(String::len).sum();
        if let Ok(text) = std::str::from_utf8(content)
            && used + text.len() <= MAX_SOURCES
        {
            self.files.insert(path.to_owned(), text.to_owned());
        }
    }
}

impl Setup<'_> {
    /// Reads the volume. Returns `None` if the space has none.
    pub(super) async fn read_applied(
        &self,
        images: &dyn Images,
    ) -> Result<Option<Applied>, Failure> {
        if !self.has_recipe_volume() {
            return Ok(None);
        }
        let volume = self.recipe_volume().id;
        let Some(text) = images.read_text(volume, FILE, MAX_LEN).await? else { return Ok(None) };
        let damaged =
            || Failure("the applied configuration is damaged, or its key is missing".to_owned());
        let sealed: Sealed = text.parse().map_err(|_| damaged())?;
        let json = self.context.net.keyring().open(location(), &sealed).map_err(|_| damaged())?;
        let Applied { saved, sources } = serde_json::from_slice(json.expose())?;
        Ok(Some(Applied { saved: saved.map(Saved::loaded), sources }))
    }

    pub(super) async fn write_applied(
        &self,
        images: &dyn Images,
        applied: &Applied,
    ) -> Result<(), Failure> {
        let json = serde_json::to_vec(applied)?;
        let text = self.context.net.keyring().seal(location(), &json)?.to_string();
        let volume = self.recipe_volume();
        let new = std::slice::from_ref(&volume);
        volumes::disks::note_creation(self.context, self.space.id(), new).await?;
        self.driver.ensure_volume(&volume).await?;
        images.write_text(volume.id, FILE, &text).await?;
        volumes::declare(self.context, self.space, self.template, &volume).await?;
        self.mark(applied.saved.as_deref());
        Ok(())
    }

    /// Applies the recipe that this start has read from the checkout, if it has read one.
    pub(super) async fn apply(&self) -> Result<(), Failure> {
        let unapplied = self.unapplied.lock().take();
        let (Some(applied), Some(images)) = (unapplied, self.images()) else { return Ok(()) };
        self.write_applied(images, &applied).await?;
        self.end_request().await
    }

    /// Ends a request to rebuild. In a space with systems, their reset does that, or else the worker withdraws it.
    pub(super) async fn end_request(&self) -> Result<(), Failure> {
        if self.space.rebuild > self.space.rebuilt && self.template.persist != Persist::All {
            self.mark_rebuilt().await?;
        }
        Ok(())
    }

    /// Records that the volume has this recipe.
    pub(super) fn mark(&self, saved: Option<&Saved>) {
        let mark = self.mark_of(saved);
        self.reporter.update(|status| status.applied = Some(mark));
    }

    /// Returns whether a start of this term has seen this recipe in the volume.
    pub(super) fn is_marked(&self, saved: Option<&Saved>) -> bool {
        self.reporter.read(|status| status.applied.clone()) == Some(self.mark_of(saved))
            && self.has_recipe_volume()
    }

    /// Adds the volume to the mounts of the space, read-only.
    pub(super) fn mount_recipe(
        &self,
        spec: &mut InstanceSpec,
        volumes: &mut BTreeMap<String, String>,
    ) {
        if self.driver.images().is_some() && self.has_recipe_volume() {
            volumes.insert(SystemVolume::Recipe.to_string(), PATH.to_owned());
            spec.read_only.extend([PATH.to_owned()]);
        }
    }

    fn mark_of(&self, saved: Option<&Saved>) -> String {
        format!("{} {}", self.recipe_volume().id, saved.map(Saved::identity).unwrap_or_default())
    }

    fn recipe_volume(&self) -> VolumeSpec {
        self.volume_named(&SystemVolume::Recipe.to_string())
    }

    fn has_recipe_volume(&self) -> bool {
        let name = SystemVolume::Recipe.to_string();
        self.has_existed(&name) && !missing::is_lost(self.context, self.space.id(), &name)
    }
}

/// Returns the location for which recipes are sealed. It names no space, because a recipe passes to copies.
fn location() -> SecretLocation<'static> {
    SecretLocation { doc: Id::<Space>::default().into(), field: "applied-recipe" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sources_keep_only_text_within_the_limit() {
        let mut sources = Sources::default();
        sources.add("binary", &[0xff]);
        sources.add("large", &vec![b'x'; MAX_SOURCES - 1]);
        sources.add("beyond", b"xx");
        sources.add("last", b"x");
        assert_eq!(Vec::from_iter(sources.files.keys()), ["large", "last"]);
    }
}
