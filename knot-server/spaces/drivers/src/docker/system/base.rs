//! Finds the image that a system is based on.

use knot_core::agent::{
    system::{ORIGIN_PATH, Origin},
    workspace::digest,
};
use knot_reconciler::drivers::{Error, Fit, InstanceSpec, Progress, SystemSpec};
use uuid::Uuid;

use super::kept::Kept;
use crate::docker::{
    Docker,
    engine::{Client, EngineResult, STALL_TIMEOUT, failure::engine_message},
    image::{self, Image},
    scratch::Scratch,
    volume,
};

/// Maximum number of digests that an origin names.
const MAX_DIGESTS: usize = 4;

/// The form that a system has.
pub(super) enum Form {
    /// It has no files of its own.
    New,
    Packed,
    Container(Box<Kept>),
}

/// A system in comparison with the image of a start.
pub(super) struct Comparison {
    pub(super) form: Form,
    pub(super) fit: Fit,
    /// The image that it starts on, if it fits.
    pub(super) base: Image,
}

/// Returns the origin of a system that is based on an image.
pub(super) fn origin(system: &SystemSpec, image: &Image) -> Origin {
    let digests = image.origins.iter().filter_map(|name| Some(name.split_once('@')?.1.to_owned()));
    let mut origin = Origin::default();
    (origin.key, origin.is_whole) = (system.key.clone(), system.is_whole);
    (origin.image, origin.layers) = (image.id.clone(), layers(image));
    origin.digests = digests.collect();
    origin.digests.dedup();
    origin.digests.truncate(MAX_DIGESTS);
    origin
}

fn layers(image: &Image) -> String {
    digest(image.layers.join(" ").as_bytes())
}

/// Returns whether a text is a complete hash. Anything else could be the name of another user's image.
fn is_hash(text: &str) -> bool {
    let digits = text.strip_prefix("sha256:").unwrap_or(text);
    digits.len() == 64 && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
}

impl Docker {
    /// Returns the origin that a packed system names; `None` if it is new.
    pub(super) async fn packed_origin(
        &self,
        client: &Client,
        system: Uuid,
        image: &str,
    ) -> EngineResult<Option<Origin>> {
        let name = volume::name(self.owner, system);
        if client.volume(&name).await?.is_none() {
            return Ok(None);
        }
        let (top, volumes) = (Scratch::path_of(&name), [name]);
        let scratch = self.scratch(client, image, &volumes).await?;
        let read = async {
            let found = client.skeleton(&scratch.name, &top).await?;
            if found.is_some_and(|top| top.directories.is_empty()) {
                return Ok(None);
            }
            let json = client.text(&scratch.name, &format!("{top}{ORIGIN_PATH}")).await?;
            Ok(Some(serde_json::from_str(&json).unwrap_or_default()))
        };
        let origin = read.await;
        scratch.remove(client).await;
        origin
    }

    /// Compares a system with `image`, the current version of the specification's image.
    pub(super) async fn compare(
        &self,
        client: &Client,
        spec: &InstanceSpec,
        system: &SystemSpec,
        image: &Image,
        progress: &Progress,
    ) -> Result<Comparison, Error> {
        let (failed, id) = (self.failed("examine the system"), system.volume.id);
        let (form, origin) = match self.kept(client, id).await.map_err(failed)? {
            Some(kept) => (Form::Container(Box::new(kept.clone())), kept.origin()),
            None => match self.packed_origin(client, id, &image.id).await.map_err(failed)? {
                Some(origin) => (Form::Packed, origin),
                None => {
                    return Ok(Comparison {
                        form: Form::New,
                        fit: Fit::Current,
                        base: image.clone(),
                    });
                }
            },
        };
        let is_replaced = origin.is_whole && matches!(form, Form::Packed);
        let (fit, base) = if origin.layers == layers(image) && origin.is_whole == system.is_whole {
            (Fit::Current, None)
        } else if origin.key != system.key {
            (Fit::OtherImage, None)
        } else if is_replaced && system.is_whole {
            (Fit::Current, None)
        } else {
            match self.earlier_image(client, spec, system, &origin, progress).await? {
                // The image of such a start has the results of the creation commands.
                Ok(base) if system.is_whole => (Fit::Current, Some(base)),
                Ok(base) => (Fit::Outdated, Some(base)),
                Err(cause) => (Fit::ImageGone(cause), None),
            }
        };
        Ok(Comparison { form, fit, base: base.unwrap_or_else(|| image.clone()) })
    }

    /// Returns the image of an origin, or why the engine cannot get it. Only the repository of the specification is
    /// asked, with its login.
    async fn earlier_image(
        &self,
        client: &Client,
        spec: &InstanceSpec,
        system: &SystemSpec,
        origin: &Origin,
        progress: &Progress,
    ) -> Result<Result<Image, String>, Error> {
        let find = |name: String| async move {
            let found = client
                .find_image(&name)
                .await
                .map_err(self.failed("look for the system's image"))?;
            Ok::<_, Error>(found.map(Image::new).filter(|image| layers(image) == origin.layers))
        };
        if is_hash(&origin.image)
            && let Some(image) = find(origin.image.clone()).await?
        {
            return Ok(Ok(image));
        }
        let mut cause = "no registry is known to have it".to_owned();
        for digest in origin.digests.iter().filter(|digest| is_hash(digest)).take(MAX_DIGESTS) {
            let name = format!("{}@{digest}", repository(&image::full_name(&spec.image)));
            if let Some(image) = find(name.clone()).await? {
                return Ok(Ok(image));
            }
            if !system.may_fetch {
                return Ok(Err("the template has `pull: never`".to_owned()));
            }
            progress.line(format!("fetching the system's image {name}"));
            let login = spec.registry.as_ref();
            if let Err(failure) = image::fetch(client, &name, login, STALL_TIMEOUT, progress).await
            {
                cause = engine_message(&failure);
                // A full disk is no reason for a reset.
                if let error @ Error::DiskFull { .. } =
                    self.flavour.engine("fetch the system's image", failure)
                {
                    return Err(error);
                }
            }
            if let Some(image) = find(name).await? {
                return Ok(Ok(image));
            }
        }
        Ok(Err(cause))
    }
}

/// Returns a full name without its tag and its digest.
fn repository(name: &str) -> &str {
    let name = name.split_once('@').map_or(name, |(name, _)| name);
    name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forged_origin_names_no_other_repository() {
        assert_eq!(repository("host:5000/team/dev:1"), "host:5000/team/dev");
        assert_eq!(repository("host:5000/dev@sha256:12"), "host:5000/dev");
        assert!(is_hash(&format!("sha256:{}", "0a".repeat(32))));
        assert!(!is_hash("0a") && !is_hash("private/image:latest"));
    }
}
