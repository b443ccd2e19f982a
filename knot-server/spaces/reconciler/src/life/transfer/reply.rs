//! The home's reply to a request for one round of files.

use knot_core::model::Tree;
use knot_facts::failure::Failure;
use serde::{Deserialize, Serialize};

use crate::files::OpenError;

/// The trees that follow, or why there are none.
#[derive(Serialize, Deserialize)]
pub(super) enum Reply {
    Ok(Vec<Tree>),
    Err(String),
    Missing { problem: String },
}

impl Reply {
    pub(super) fn new(trees: Result<Vec<Tree>, &OpenError>) -> Self {
        match trees {
            Ok(trees) => Self::Ok(trees),
            Err(OpenError::Missing(problem)) => Self::Missing { problem: problem.clone() },
            Err(OpenError::Unavailable(Failure(why))) => Self::Err(why.clone()),
        }
    }

    pub(super) fn trees(self) -> Result<Vec<Tree>, OpenError> {
        match self {
            Self::Ok(trees) => Ok(trees),
            Self::Missing { problem } => Err(OpenError::Missing(problem)),
            Self::Err(why) => Err(OpenError::Unavailable(Failure(why))),
        }
    }
}

#[cfg(test)]
mod tests {
    use knot_core::wire::{decode, encode};

    use super::*;
    use crate::context::attempt::AttemptError;

    #[test]
    fn only_a_missing_tree_ends_a_move_at_once() {
        let pass = |error: OpenError| {
            let bytes = encode(&Reply::new(Err(&error))).unwrap();
            decode::<Reply>(&bytes).unwrap().trees().map_err(AttemptError::from)
        };
        let expected = "it is gone: start the space first, which restores missing files";
        let missing = pass(OpenError::Missing("it is gone".to_owned()));
        assert!(matches!(missing, Err(AttemptError::Failed(why)) if why == expected));
        let busy = pass(OpenError::Unavailable(Failure(expected.to_owned())));
        assert!(matches!(busy, Err(AttemptError::Interrupted(_))));
    }
}
