//! Tells the failures that another attempt may mend from those that it cannot.

use knot_engine::{Error, StartError, VolumeError};
use knot_facts::failure::Failure;

/// An attempt to start a helper, or to transfer files, has failed.
pub(crate) enum AttemptError {
    /// Another attempt may succeed.
    Interrupted(String),
    /// The engine or the host policy has refused a helper, for example for lack of room. That may last, or may pass.
    Refused(String),
    /// Another attempt would fail too, for example because a file cannot be written.
    Failed(String),
}

impl From<Failure> for AttemptError {
    fn from(Failure(why): Failure) -> Self {
        Self::Interrupted(why)
    }
}

impl From<AttemptError> for Failure {
    fn from(error: AttemptError) -> Self {
        let (AttemptError::Interrupted(why)
        | AttemptError::Refused(why)
        | AttemptError::Failed(why)) = error;
        Self(why)
    }
}

impl From<StartError> for AttemptError {
    fn from(error: StartError) -> Self {
        let is_refusal = matches!(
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
        if is_refusal { Self::Refused(why) } else { Self::Interrupted(why) }
    }
}

#[cfg(test)]
mod tests {
    use knot_engine::Platform;

    use super::*;

    #[test]
    fn a_refusal_of_the_engine_is_no_interruption() {
        let (platform, volume, text) = (Platform::Nomad, uuid::Uuid::nil(), String::new);
        for (error, is_interruption) in [
            (StartError::from(Error::Unreachable { platform, cause: text() }), true),
            (VolumeError::Claimed { volume, by: text() }.into(), true),
            (Error::DiskFull { platform, cause: text() }.into(), false),
            (VolumeError::Kind { name: text(), kind: text(), platform }.into(), false),
            (StartError::Image { image: text(), cause: text() }, false),
        ] {
            let (message, error) = (error.to_string(), AttemptError::from(error));
            assert_eq!(matches!(error, AttemptError::Interrupted(_)), is_interruption, "{message}");
            assert_eq!(Failure::from(error).0, message);
        }
    }
}
