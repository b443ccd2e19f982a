//! The request on whose behalf a task works. It travels in the first frame of each stream that the
//! task opens to another server, so the logs of both servers name it.

use serde::{Deserialize, Serialize};

tokio::task_local! {
    static CURRENT: Origin;
}

/// Identifies a request across servers. Both fields are empty for a server's own work.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The id of the request.
    pub request: String,
    /// The request's W3C `traceparent`; empty if it is not traced.
    pub trace: String,
}

impl Origin {
    /// Returns the origin of the current task's work.
    pub fn current() -> Self {
        CURRENT.try_with(Self::clone).unwrap_or_default()
    }

    /// Runs `work` with this origin.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, work)
    }
}
