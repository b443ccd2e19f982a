//! The identity of a server and its [known peers](known_peers), with the errors of this program.

use std::path::Path;

pub use knot_core::net::known_peers::{current, follow};
use knot_core::{
    id::ServerId,
    net::{
        identity::{self, Identity},
        known_peers::{self, KnownPeer},
    },
    with_causes,
};

use super::OpenError;

/// Returns the members in the file, except this server.
pub fn peers(dir: &Path, me: ServerId) -> Result<Vec<KnownPeer>, OpenError> {
    let path = dir.join(known_peers::FILE_NAME);
    let members = known_peers::load(dir).map_err(OpenError::file(&path))?;
    Ok(members.into_iter().filter(|member| member.id != me).collect())
}

/// Reads the identity from a data directory.
///
/// # Errors
/// A message for the operator.
pub fn load_identity(dir: &Path) -> Result<Identity, String> {
    Identity::load(dir).map_err(|error| advise(&error))
}

/// Returns the message of an error, with the command that helps.
pub fn advise(error: &identity::Error) -> String {
    match error {
        identity::Error::Missing(_) => {
            format!("{error}, with `knot-server init` or `knot-server join`")
        }
        identity::Error::RotationInProgress(_) => {
            format!("{error}, with `knot-server rotate-key --finish`")
        }
        error => with_causes(error),
    }
}
