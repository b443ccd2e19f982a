//! Operations that keep the image below a system, and that carry images between engines.
//!
//! A *holder* is the engine's id of a system or of previous changes. Its image stays until it is removed.

use std::io;

use bytes::Bytes;
use futures_util::{future::BoxFuture, stream::BoxStream};
use knot_core::agent::system::Origin;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Error, InstanceSpec, Progress, SystemSpec};

/// An image without names, in the format of `docker save`.
pub type ImageArchive = BoxStream<'static, io::Result<Bytes>>;

/// Holds, exports and imports images.
pub trait Shipping: Send + Sync {
    /// Returns the architecture of the engine, such as `linux/arm64`, if it names one.
    ///
    /// # Errors
    /// The engine fails.
    fn architecture(&self) -> BoxFuture<'_, Result<Option<String>, Error>>;

    /// Returns the origin that a holder names; `None` if it is new or missing.
    ///
    /// # Errors
    /// The engine fails.
    fn origin(&self, holder: Uuid) -> BoxFuture<'_, Result<Option<Origin>, Error>>;

    /// Returns whether the engine has an image.
    ///
    /// # Errors
    /// The engine fails.
    fn has<'a>(&'a self, image: &'a Cargo) -> BoxFuture<'a, Result<bool, Error>>;

    /// Returns the engine's id of an image, and its size in bytes; `None` if the engine lacks it.
    ///
    /// # Errors
    /// The engine fails.
    fn id_and_size<'a>(
        &'a self,
        image: &'a Cargo,
    ) -> BoxFuture<'a, Result<Option<(String, u64)>, Error>>;

    /// Like [`Self::import`], for an image of this engine. Returns `false` if the engine lacks it.
    ///
    /// # Errors
    /// The engine fails, or the image has other layers.
    fn alias<'a>(&'a self, image: &'a Cargo, into: &'a Cargo)
    -> BoxFuture<'a, Result<bool, Error>>;

    /// Lets `holder` hold an image of this engine too. Returns `false` if the engine lacks it.
    ///
    /// # Errors
    /// The engine fails.
    fn share<'a>(&'a self, image: &'a Cargo, holder: Uuid) -> BoxFuture<'a, Result<bool, Error>>;

    /// Lets a system hold the image of its origin, from the engine or from the registry of the specification.
    /// Returns `false` if both certainly lack it.
    ///
    /// # Errors
    /// The engine fails, or the registry may have the image at another time.
    fn fetch_base<'a>(
        &'a self,
        spec: &'a InstanceSpec,
        system: &'a SystemSpec,
        origin: &'a Origin,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<bool, Error>>;

    /// Begins to read an image; `None` if the engine lacks it.
    ///
    /// # Errors
    /// The engine fails.
    fn export<'a>(&'a self, image: &'a Cargo)
    -> BoxFuture<'a, Result<Option<ImageArchive>, Error>>;

    /// Stores what another engine has exported, so that [`Self::has`] finds it. Changes no tag of the machine's users.
    ///
    /// # Errors
    /// The engine fails, or the archive is incomplete or has other layers.
    fn import<'a>(
        &'a self,
        image: &'a Cargo,
        archive: ImageArchive,
    ) -> BoxFuture<'a, Result<(), Error>>;
}

/// An image on an engine. Ids differ between image stores, and a space can forge one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cargo {
    /// The image that a template names.
    Named(String),
    /// The image of a holder, if it has these layers.
    Held {
        /// The holder.
        holder: Uuid,
        /// As in [`Origin::layers`].
        layers: String,
    },
    /// The image with a [short name](super::Images) of the server that gets the request.
    Own {
        /// The short name.
        short: String,
    },
    /// The image with an id that a server has read from its engine, never from the files of a space.
    Exact {
        /// The id.
        id: String,
    },
}
