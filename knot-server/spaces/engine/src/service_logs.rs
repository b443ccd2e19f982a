//! Reads the output that an engine keeps of services.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::{future::BoxFuture, stream::BoxStream};

use super::{Error, Instance};

/// A line of a service's output, or a part of a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The time of the record on the engine's clock, in seconds since 1970. Podman's API has no fractions.
    pub second: i64,
    /// Whether the service has written it to stderr.
    pub is_stderr: bool,
    /// The output.
    pub bytes: Bytes,
}

/// The records of a container, in the order of its log.
pub type Records = BoxStream<'static, Result<Record, Error>>;

/// Reads the logs of services. Each method fails if the engine does.
pub trait ServiceLogs: Send + Sync {
    /// Returns the ids of the containers of an instance's services by their names, also of those that have ended.
    fn containers<'a>(
        &'a self,
        instance: &'a Instance,
    ) -> BoxFuture<'a, Result<BTreeMap<String, String>, Error>>;

    /// Returns `None` while a container runs, and otherwise a text that differs after each of its runs.
    fn last_end<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<String>, Error>>;

    /// Returns the records of a container since the start of its instance, optionally only from a second on.
    /// With `follow`, they continue until the container ends. Fails once the instance is gone.
    fn records<'a>(
        &'a self,
        instance: &'a Instance,
        id: &'a str,
        since: Option<i64>,
        follow: bool,
    ) -> BoxFuture<'a, Result<Records, Error>>;
}
