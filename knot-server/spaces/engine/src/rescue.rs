//! The means with which a driver reaches the files of a space that cannot start.

use futures_util::future::BoxFuture;
use uuid::Uuid;

use super::Error;

/// Makes helpers independent of a space's template, and of free disk.
pub trait Rescue: Send + Sync {
    /// Returns the name of an image that the driver provides without a registry.
    fn empty_image(&self) -> &'static str;

    /// Returns the user of the image below a system, or else of the named one. Fetches nothing: the result is
    /// `None` if the engine has neither.
    ///
    /// # Errors
    /// The engine fails.
    fn image_user<'a>(
        &'a self,
        system: Option<Uuid>,
        image: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Option<ImageUser>, Error>>;

    /// Occupies enough disk for one helper, unless the engine has this reserve.
    ///
    /// # Errors
    /// The engine fails, or lacks the room.
    fn keep_reserve(&self) -> BoxFuture<'_, Result<(), Error>>;

    /// Frees the reserve.
    ///
    /// # Errors
    /// The engine fails.
    fn release_reserve(&self) -> BoxFuture<'_, Result<(), Error>>;
}

/// The user that the programs of an image run as.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageUser {
    /// The user id.
    pub uid: u32,
    /// The group id.
    pub gid: u32,
    /// The home directory, if the image names one.
    pub home: Option<String>,
}
