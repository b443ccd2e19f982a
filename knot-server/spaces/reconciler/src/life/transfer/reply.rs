//! The home's reply to a request for one round of files.

use knot_core::model::Tree;
use knot_facts::failure::Failure;
use serde::{Deserialize, Serialize};

use super::compat;
use crate::files::OpenError;

/// The trees that follow, or why there are none. Releases up to 0.2 send and expect a `Result`.
#[derive(Serialize, Deserialize)]
pub(super) enum Reply {
    Ok(Vec<Tree>),
    Err(String),
    Missing { problem: String },
}

impl Reply {
    /// Creates the reply for a target, which may not know [`Reply::Missing`].
    pub(super) fn new(trees: Result<Vec<Tree>, &OpenError>, knows_missing: bool) -> Self {
        match trees {
            Ok(trees) => Self::Ok(trees),
            Err(OpenError::Missing(problem)) if knows_missing => {
                Self::Missing { problem: problem.clone() }
            }
            Err(OpenError::Missing(problem)) => Self::Err(compat::missing_as_text(problem)),
            Err(OpenError::Unavailable(Failure(why))) => Self::Err(why.clone()),
        }
    }

    pub(super) fn trees(self) -> Result<Vec<Tree>, OpenError> {
        match self {
            Self::Ok(trees) => Ok(trees),
            Self::Missing { problem } => Err(OpenError::Missing(problem)),
            Self::Err(why) => Err(match compat::missing_in(&why) {
                Some(problem) => OpenError::Missing(problem.to_owned()),
                None => OpenError::Unavailable(Failure(why)),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use knot_core::wire::{decode, encode};

    use super::*;
    use crate::context::attempt::AttemptError;

    type Released = Result<Vec<Tree>, String>;

    const MISSING: &str = "it is gone: start the space first, which restores missing files";

    fn missing(knows_missing: bool) -> Vec<u8> {
        let error = OpenError::Missing("it is gone".to_owned());
        encode(&Reply::new(Err(&error), knows_missing)).unwrap()
    }

    #[test]
    fn a_released_target_gets_the_bytes_of_a_released_home() {
        assert_eq!(missing(false), encode(&Released::Err(MISSING.to_owned())).unwrap());
        assert_eq!(
            encode(&Reply::new(Ok(vec![Tree::Home]), false)).unwrap(),
            encode(&Released::Ok(vec![Tree::Home])).unwrap()
        );
    }

    #[test]
    fn only_a_missing_tree_ends_a_move_at_once() {
        let read =
            |bytes: &[u8]| decode::<Reply>(bytes).unwrap().trees().map_err(AttemptError::from);
        for bytes in [missing(true), missing(false)] {
            assert!(matches!(read(&bytes), Err(AttemptError::Failed(why)) if why == MISSING));
        }
        let busy = encode(&Released::Err("the space is starting".to_owned())).unwrap();
        assert!(matches!(read(&busy), Err(AttemptError::Interrupted(_))));
    }
}
