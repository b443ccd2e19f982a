//! Builders: helpers that also clone a repository, and run its commands.
//!
//! On each stream, the server sends one [`Request`]. The builder replies with [`Reply`] frames, of which
//! the last one is neither [`Reply::Output`] nor [`Reply::Data`]. Once a builder has run a command, it
//! may be hostile.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::workspace::Head;

/// Maximum size of a file that [`Request::Read`] returns, in bytes.
pub const MAX_FILE: usize = 1 << 20;

/// A task for a builder. Paths in the checkout are relative, and must not leave it through a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Clone the repository, unless that is done. The last frame is [`Reply::Cloned`].
    Clone,
    /// List the files of the checkout that can be a `devcontainer.json`. The last frame is
    /// [`Reply::Found`].
    FindConfigurations,
    /// Send a file of the checkout as [`Reply::Data`]. The last frame may be [`Reply::Missing`].
    Read {
        /// The file.
        path: String,
    },
    /// Send a directory of the checkout as [`Reply::Data`]: a tar archive that is the same for the same
    /// content.
    Pack(Pack),
    /// Unpack the tar archive that follows the request on the stream. It may be compressed with gzip.
    Unpack {
        /// A new directory, by its absolute path.
        directory: String,
    },
    /// Remove a directory with its content.
    Remove {
        /// The absolute path.
        directory: String,
    },
    /// Run programs in parallel, without input. The builder sends their [`Reply::Output`]. In the checkout,
    /// they run as its owner.
    Run {
        /// The programs with their arguments.
        programs: Vec<Vec<String>>,
        /// Variables to add.
        environment: BTreeMap<String, String>,
        /// The absolute working directory.
        directory: String,
    },
}

/// The part of a checkout that an archive contains.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pack {
    /// The directory; empty for the checkout itself.
    pub directory: String,
    /// The paths in it that are needed; `None` for all.
    pub only: Option<Vec<String>>,
    /// What to leave out, as the text of a file `.dockerignore`. That file itself is always left out.
    pub ignore: String,
}

/// A frame from a builder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// Output for the log, at most [`MAX_CHUNK`](super::MAX_CHUNK) bytes.
    Output(Bytes),
    /// A part of the requested content, at most [`MAX_CHUNK`](super::MAX_CHUNK) bytes.
    Data(Bytes),
    /// The task has succeeded.
    Done,
    /// The checkout is complete.
    Cloned {
        /// Its state.
        head: Head,
        /// A problem that only the builder knows. The space itself reports missing submodules.
        problem: Option<String>,
    },
    /// These files exist.
    Found(Vec<String>),
    /// The file does not exist.
    Missing,
    /// The task has failed, for this reason.
    Failed(String),
}
