//! Decides which spaces are backed up.

use knot_core::{
    model::{BackupSettings, Persist, Space, Template},
    replica::{Doc, Replica},
};

use crate::{drivers::Platform, indexes::volumes_of};

/// A space gets no backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotCovered {
    /// The cluster has no backup store.
    #[error("{}", knot_backups::settings::Error::Off)]
    Off,
    /// The template turns backups off, or no longer exists.
    #[error("the space's template does not enable backups: ask an admin to change it")]
    Disabled,
    /// The space has neither a home directory nor a volume.
    #[error("the space has no volume to back up: attach one, or add one to its template")]
    NoFiles,
}

/// Tells for many spaces whether they are backed up.
#[derive(Debug)]
pub struct Coverage<'a> {
    pub(super) replica: &'a Replica,
    pub(super) is_on: bool,
}

impl<'a> Coverage<'a> {
    /// Reads the cluster's settings.
    pub fn read(replica: &'a Replica) -> Self {
        let is_on = replica.get(BackupSettings::id()).is_some_and(|all| !all.store.is_empty());
        Self { replica, is_on }
    }

    /// Returns the template of a space that is backed up. No merge makes its backup settings invalid.
    ///
    /// # Errors
    /// The reason why the space is not backed up.
    pub fn template(&self, space: &Doc<Space>) -> Result<Doc<Template>, NotCovered> {
        if !self.is_on {
            return Err(NotCovered::Off);
        }
        let replica = self.replica;
        let template = replica.get(space.template).or_else(|| replica.deleted(space.template));
        let template = template.filter(|one| !one.backup_disabled).ok_or(NotCovered::Disabled)?;
        let has_files = match template.platform.parse() {
            Ok(Platform::Local) => true,
            Ok(Platform::Manual) | Err(_) => false,
            Ok(_) => {
                template.persist == Persist::All
                    || !template.volumes.is_empty()
                    || !volumes_of(replica, space.id()).is_empty()
            }
        };
        if has_files { Ok(template) } else { Err(NotCovered::NoFiles) }
    }
}
