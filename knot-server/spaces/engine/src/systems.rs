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

    /// Writes the changes of a system into a volume, which it creates if necessary. `image` is not used.
    ///
    /// # Errors
    /// The engine fails, or a file cannot be copied.
    fn set_aside<'a>(
        &'a self,
        system: Uuid,
        into: &'a VolumeSpec,
        image: &'a str,
    ) -> BoxFuture<'a, Result<Aside, StartError>>;

    /// Replaces a system by a new one.
    ///
    /// # Errors
    /// The engine fails.
    fn reset<'a>(&'a self, system: &'a VolumeSpec) -> BoxFuture<'a, Result<(), StartError>>;

    /// Measures the room for a new container or a reset of a system, which may run.
    ///
    /// # Errors
    /// The engine fails.
    fn room(&self, _system: Uuid) -> BoxFuture<'_, Result<Room, Error>> {
        Box::pin(async { Ok(Room::default()) })
    }

    /// Returns whether other limits of memory, CPU and processes need no new container.
    fn changes_limits_in_place(&self) -> bool {
        false
    }

    /// Like [`Self::examine`], for the changes that a reset has written into the volume `previous`.
    ///
    /// # Errors
    /// The engine fails, or lacks the image of the specification.
    fn examine_previous<'a>(
        &'a self,
        _spec: &'a InstanceSpec,
        _previous: Uuid,
        _progress: &'a Progress,
    ) -> BoxFuture<'a, Result<Fit, StartError>> {
        Box::pin(async { Ok(Fit::OtherImage) })
    }

    /// Replaces a system by a packed copy of previous changes. After an interruption, it must be repeated.
    ///
    /// # Errors
    /// The engine fails, or a file cannot be copied.
    fn bring_back<'a>(
        &'a self,
        _previous: Uuid,
        _system: &'a VolumeSpec,
    ) -> BoxFuture<'a, Result<(), StartError>> {
        let cause = "this platform cannot bring previous changes back".to_owned();
        Box::pin(async { Err(StartError::Mount { cause }) })
    }
}

/// The disk for a second copy of a system's changes, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Room {
    /// The size of the copy, with a margin.
    pub needed: u64,
    /// The free part of the engine's disk.
    pub free: u64,
}

/// The result of [`Systems::set_aside`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aside {
    /// The system is new or missing, so it needs no reset.
    NoSystem,
    /// Only knot has changed files of the system. If the volume was new, it is gone again.
    Untouched,
    /// The volume has the changes.
    Written,
}

/// How a system relates to the image of a specification.
#[derive(Clone, Debug, PartialEq, Eq)]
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
