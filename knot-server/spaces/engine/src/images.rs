//! Operations on the images of an engine, for spaces whose repository describes their image.

use std::{collections::BTreeMap, io};

use bytes::Bytes;
use futures_util::{future::BoxFuture, stream::BoxStream};
use knot_core::clock::Timestamp;
use uuid::Uuid;

use super::{Error, InstanceSpec, Progress, RegistryAuth, Shipping, StartError};

/// Fetches, builds and saves images. Like [`Driver`](super::Driver), it may be dropped in any call.
///
/// A *short name*, such as `cache:1234`, names an image of this server only.
pub trait Images: Send + Sync {
    /// Returns the full name for a short one.
    fn own_name(&self, short: &str) -> String;

    /// Returns an image that the engine has, by its full name or its id.
    ///
    /// # Errors
    /// The engine fails.
    fn inspect<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<ImageDetails>, Error>>;

    /// Provides the image of an instance as its start would.
    ///
    /// # Errors
    /// As [`Driver::start`](super::Driver::start).
    fn provide<'a>(
        &'a self,
        spec: &'a InstanceSpec,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<ImageDetails, StartError>>;

    /// Fetches an image. It fails if the registry refuses, even if the engine has the image.
    ///
    /// # Errors
    /// The engine or the registry fails.
    fn pull<'a>(
        &'a self,
        name: &'a str,
        login: Option<&'a RegistryAuth>,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<ImageDetails, Error>>;

    /// Returns the home directory of a user of an image, if the image names one.
    ///
    /// # Errors
    /// The engine fails.
    fn home_directory<'a>(
        &'a self,
        image: &'a str,
        user: &'a str,
    ) -> BoxFuture<'a, Result<Option<String>, Error>>;

    /// Returns whether a container of an image can run as a user, which has the notation of `USER`. A driver
    /// that cannot tell returns `true`.
    ///
    /// # Errors
    /// The engine fails.
    fn has_user<'a>(
        &'a self,
        _image: &'a str,
        _user: &'a str,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async { Ok(true) })
    }

    /// Returns whether an image has a file or a link at a path. A driver that cannot tell returns `false`.
    ///
    /// # Errors
    /// The engine fails.
    fn has_file<'a>(
        &'a self,
        _image: &'a str,
        _path: &'a str,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async { Ok(false) })
    }

    /// Returns whether the engine has an image that knot has not fetched with a login.
    /// A driver that cannot tell returns `false`.
    ///
    /// # Errors
    /// The engine fails.
    fn is_preloaded<'a>(&'a self, _name: &'a str) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async { Ok(false) })
    }

    /// Returns whether the engine can mount a part of a volume, without following a link out of it.
    ///
    /// # Errors
    /// The engine fails.
    fn mounts_parts(&self) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async { Ok(false) })
    }

    /// Returns the file of an image, at or above a path, that keeps a volume from being mounted there.
    ///
    /// # Errors
    /// The engine fails.
    fn blocking_file<'a>(
        &'a self,
        _image: &'a str,
        _path: &'a str,
    ) -> BoxFuture<'a, Result<Option<String>, Error>> {
        Box::pin(async { Ok(None) })
    }

    /// Builds an image from a tar archive, without layers of earlier builds. A dropped call ends the
    /// build, and removes its layers.
    ///
    /// # Errors
    /// The engine or an instruction fails.
    fn build<'a>(
        &'a self,
        spec: BuildSpec<'a>,
        context: BoxStream<'static, io::Result<Bytes>>,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<ImageDetails, StartError>>;

    /// Saves the running instance of a space or a helper under a short name, without its volumes and
    /// without pausing it. Returns how many bytes that adds to the instance's image.
    ///
    /// # Errors
    /// The engine fails, or has no such instance.
    fn save<'a>(&'a self, space: Uuid, short: &'a str) -> BoxFuture<'a, Result<u64, Error>>;

    /// Gives an image a short name, which keeps it on the engine.
    ///
    /// # Errors
    /// The engine fails.
    fn keep<'a>(&'a self, image: &'a str, short: &'a str) -> BoxFuture<'a, Result<(), Error>>;

    /// Returns whether a volume is known to have no entry, not even a directory.
    ///
    /// # Errors
    /// The engine fails, or lacks the volume.
    fn is_volume_empty(&self, _volume: Uuid) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async { Ok(false) })
    }

    /// Reads a text file at the top of a volume. Returns `None` if it is missing, or has more than about `max` bytes.
    ///
    /// # Errors
    /// The engine fails.
    fn read_text<'a>(
        &'a self,
        _volume: Uuid,
        _name: &'a str,
        _max: usize,
    ) -> BoxFuture<'a, Result<Option<String>, Error>> {
        Box::pin(async { Ok(None) })
    }

    /// Writes a text file of root at the top of an existing volume. A driver that cannot read it does nothing.
    ///
    /// # Errors
    /// The engine fails.
    fn write_text<'a>(
        &'a self,
        _volume: Uuid,
        _name: &'a str,
        _text: &'a str,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }

    /// Returns the operations that carry images to other engines, if the engine has them.
    fn shipping(&self) -> Option<&dyn Shipping> {
        None
    }

    /// Returns all short names.
    ///
    /// # Errors
    /// The engine fails.
    fn list_own(&self) -> BoxFuture<'_, Result<Vec<OwnImage>, Error>>;

    /// Removes a short name, and its image unless something else needs that. Does nothing while a
    /// container depends on the name.
    ///
    /// # Errors
    /// The engine fails.
    fn remove_own<'a>(&'a self, short: &'a str) -> BoxFuture<'a, Result<(), Error>>;
}

/// The settings of an image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageDetails {
    /// The engine's id.
    pub id: String,
    /// Its `USER`; empty for root.
    pub user: String,
    /// Its variables, as `NAME=value`. They include `PATH`.
    pub environment: Vec<String>,
    /// Its `ENTRYPOINT`.
    pub entrypoint: Vec<String>,
    /// Its `CMD`.
    pub command: Vec<String>,
    /// Its `WORKDIR`.
    pub directory: String,
    /// Its label `devcontainer.metadata`.
    pub metadata: Option<String>,
    /// The [`InstanceSpec::description`] that it was saved with. Only an own image can be trusted.
    pub description: Option<String>,
    /// Whether it has `ONBUILD` instructions.
    pub has_triggers: bool,
    /// The paths of its `VOLUME` instructions.
    pub volumes: Vec<String>,
    /// The TCP ports of its `EXPOSE` instructions.
    pub ports: Vec<u16>,
    /// Whether they name port 53, of TCP or UDP.
    pub has_dns_port: bool,
}

/// An image with a short name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnImage {
    /// The short name.
    pub short: String,
    /// When the image was created.
    pub created: Timestamp,
}

/// A build of a Dockerfile.
#[derive(Clone, Copy, Debug)]
pub struct BuildSpec<'a> {
    /// The instance whose network and limits the build gets.
    pub like: &'a InstanceSpec,
    /// The path of the Dockerfile in the archive.
    pub dockerfile: &'a str,
    /// The values of `ARG` instructions.
    pub arguments: &'a BTreeMap<String, String>,
    /// The stage to build, if it is not the last one.
    pub target: Option<&'a str>,
    /// The short name of the result.
    pub short: &'a str,
}
