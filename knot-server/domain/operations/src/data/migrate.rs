//! Copies the data of a stopped server to another database.

use knot_core::net::identity::Identity;
use knot_stores::Migrated;

use super::{
    Lock, OpenError,
    database::{check_is_intact, connect, reconnect},
};
use crate::config::{Config, StoreLocation};

/// Copies all data and verifies the copy. Changes neither the source nor the configuration.
/// `progress` receives the number of completed steps and their total.
///
/// # Errors
/// The server is running, the target is not empty, or a database fails.
pub fn migrate(
    config: &Config,
    identity: &Identity,
    [from, to]: [&StoreLocation; 2],
    progress: impl FnMut(usize, usize),
) -> Result<Migrated, OpenError> {
    let _lock = Lock::take(&config.data)?;
    if from == to {
        return Err(OpenError::NotEmpty(to.to_string()));
    }
    check_is_intact(from, &config.data)?;
    let mut from = reconnect(from, &config.data, identity.server)?;
    let mut to = connect(to, &config.data, identity.server)?;
    Ok(knot_stores::migrate(&mut *from, &mut *to, progress)?)
}
