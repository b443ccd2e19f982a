//! Tells the failures that another attempt may mend from those that it cannot.

use knot_engine::{Error, StartError, VolumeError};
use knot_facts::failure::Failure;

/// An attempt to start a helper, or to transfer files, has failed.
pub(crate) enum AttemptError {
    /// Another attempt may succeed.
    Interrupted(String),
    /// Another attempt would fail too, for example because the disk is full.
    Failed(String),
}

impl From<Failure> for AttemptError {
    fn from(Failure(why): Failure) -> Self {
        Self::Interrupted(why)
    }
}

impl From<AttemptError> for Failure {
    fn from((AttemptError::Interrupted(why) | AttemptError::Failed(why)): AttemptError) -> Self {
        Self(why)
    }
}

impl From<StartError> for AttemptError {
    fn from(error: StartError) -> Self {
        let is_lasting = matches!(
            error,
            StartError::Engine(Error::DiskFull { .. })
                | StartError::Volume(
                    VolumeError::Engine(Error::DiskFull { .. })
                        | VolumeError::Kind { .. }
                        | VolumeError::Foreign { .. }
                )
                | StartError::Invalid(_)
                | StartError::Image { .. }
                | StartError::Limits { .. }
                | StartError::Network { .. }
                | StartError::Agent { .. }
                | StartError::Job { .. }
                | StartError::NoRoom { .. }
        );
        let Failure(why) = error.into();
        if is_lasting { Self::Failed(why) } else { Self::Interrupted(why) }
    }
}

#[cfg(test)]
mod tests {
    use knot_engine::Platform;

    use super::*;

    #[test]
    fn a_start_is_repeated_unless_a_user_or_an_admin_must_act() {
        let (platform, volume, text) = (Platform::Nomad, uuid::Uuid::nil(), String::new);
        for (error, is_repeated) in [
            (StartError::from(Error::Unreachable { platform, cause: text() }), true),
            (VolumeError::Claimed { volume, by: text() }.into(), true),
            (Error::DiskFull { platform, cause: text() }.into(), false),
            (VolumeError::Kind { name: text(), kind: text(), platform }.into(), false),
            (StartError::Image { image: text(), cause: text() }, false),
        ] {
            let (message, error) = (error.to_string(), AttemptError::from(error));
            assert_eq!(matches!(error, AttemptError::Interrupted(_)), is_repeated, "{message}");
            assert_eq!(Failure::from(error).0, message);
        }
    }
}
