//! Finds the image that a system is based on.

use knot_core::agent::system::{ORIGIN_PATH, Origin};
use knot_engine::{Error, Fit, InstanceSpec, Progress, SystemSpec};
use uuid::Uuid;

use super::{
    containers::Kept,
    hold::{self, layers},
    job::Source,
};
use crate::docker::{
    Docker, empty,
    engine::{Client, EngineResult},
    image::Image,
    scratch::Scratch,
    volume,
};

/// Maximum number of digests that an origin names.
pub(super) const MAX_DIGESTS: usize = 4;

/// The form that a system has.
pub(super) enum Form {
    /// It has no files of its own.
    New,
    Packed,
    Container(Box<Kept>),
}

impl Form {
    /// Returns where a job finds the changes of the system with this id.
    pub(super) fn source(&self, system: Uuid) -> Option<Source<'_>> {
        match self {
            Self::New => None,
            Self::Packed => Some(Source::Packed(system)),
            Self::Container(kept) => Some(Source::Container(&kept.container)),
        }
    }
}

/// A system in comparison with the image of a start.
pub(super) struct Comparison {
    pub(super) form: Form,
    pub(super) fit: Fit,
    /// The image that it starts on, if it fits.
    pub(super) base: Image,
    /// Its origin so far.
    pub(super) origin: Origin,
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

impl Docker {
    /// Returns the origin of a system or of previous changes; `None` if it is new.
    pub(in crate::docker) async fn origin_of(
        &self,
        client: &Client,
        system: Uuid,
    ) -> EngineResult<Option<Origin>> {
        let (form, origin) = self.form_of(client, system).await?;
        Ok((!matches!(form, Form::New)).then_some(origin))
    }

    pub(super) async fn form_of(
        &self,
        client: &Client,
        system: Uuid,
    ) -> EngineResult<(Form, Origin)> {
        Ok(match self.kept(client, system).await? {
            Some(kept) => (Form::Container(Box::new(kept.clone())), kept.origin()),
            None => match self.packed_origin(client, system).await? {
                Some(origin) => (Form::Packed, origin),
                None => (Form::New, Origin::default()),
            },
        })
    }

    async fn packed_origin(&self, client: &Client, system: Uuid) -> EngineResult<Option<Origin>> {
        let name = volume::name(self.owner, system);
        if client.volume(&name).await?.is_none() {
            return Ok(None);
        }
        let (top, volumes) = (Scratch::path_of(&name), [name]);
        let scratch = self.scratch(client, &empty::ensure(client).await?, &volumes).await?;
        let read = async {
            let json = client.text(&scratch.name, &format!("{top}{ORIGIN_PATH}")).await?;
            if json.is_empty()
                && client
                    .skeleton(&scratch.name, &top)
                    .await?
                    .is_some_and(|top| top.directories.is_empty())
            {
                return Ok(None);
            }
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
        let (form, origin) = self.form_of(client, id).await.map_err(failed)?;
        let is_same = origin.layers == layers(image) && origin.is_whole == system.is_whole;
        let is_replaced = origin.is_whole && !origin.is_partial && matches!(form, Form::Packed);
        // The image of a whole system's start has the results of the creation commands.
        let earlier = if system.is_whole { Fit::Current } else { Fit::Outdated };
        let (fit, base) = if is_same || matches!(form, Form::New) {
            (Fit::Current, None)
        } else if origin.key != system.key {
            (Fit::OtherImage, None)
        } else if is_replaced && system.is_whole {
            (Fit::Current, None)
        } else if matches!(form, Form::Container(_)) {
            // A container has all files, also without its image.
            (earlier, hold::find(client, id, &origin).await.map_err(failed)?)
        } else {
            match self.earlier_image(client, spec, system, &origin, progress).await? {
                Ok(base) => (earlier, Some(base)),
                Err(cause) => (Fit::ImageGone(cause), None),
            }
        };
        Ok(Comparison { form, fit, base: base.unwrap_or_else(|| image.clone()), origin })
    }
}
