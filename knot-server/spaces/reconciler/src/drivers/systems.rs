//! Operations on systems: the files of a container outside its volumes, if they outlast a stop.
//!
//! A system has the id of a volume, and a driver lists and removes it as one. It is in one of two forms. *Packed*,
//! it is an ordinary volume with the [tree](knot_core::agent::system) of its changes, which is empty for a new
//! system. A start turns that into a container, and each stop keeps the container.

use futures_util::future::BoxFuture;
use uuid::Uuid;

use super::{Error, InstanceSpec, Progress, StartError, VolumeSpec};

/// Examines and resets systems that no instance uses.
pub trait Systems: Send + Sync {
    /// Returns whether a system is a container. A helper reads it if its specification names the system.
    ///
    /// # Errors
    /// The engine fails.
    fn is_unpacked(&self, system: Uuid) -> BoxFuture<'_, Result<bool, Error>>;

    /// Returns whether the system of a specification can start. Fetches the system's own image if necessary.
    ///
    /// # Errors
    /// The engine fails, or lacks the image of the specification.
    fn examine<'a>(
        &'a self,
        spec: &'a InstanceSpec,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<Fit, StartError>>;

    /// Writes the changes of a system into a volume, which it creates if necessary. Returns `false` if the system
    /// is new or missing. `image` is any image that the engine has.
    ///
    /// # Errors
    /// The engine fails, or a file cannot be copied.
    fn set_aside<'a>(
        &'a self,
        system: Uuid,
        into: &'a VolumeSpec,
        image: &'a str,
    ) -> BoxFuture<'a, Result<bool, StartError>>;

    /// Replaces a system by a new one.
    ///
    /// # Errors
    /// The engine fails.
    fn reset<'a>(&'a self, system: &'a VolumeSpec) -> BoxFuture<'a, Result<(), StartError>>;
}

/// How a system relates to the image of a specification.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fit {
    /// It is new, or based on that image.
    Current,
    /// It is based on an earlier version of the image, and starts on that.
    Outdated,
    /// It is based on another image.
    OtherImage,
    /// It is based on an earlier version that the engine cannot get, for this cause.
    ImageGone(String),
}
