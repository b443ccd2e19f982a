//! Limits on requests to ports that are in progress at the same time.
//!
//! While a client reads nothing, its response takes about 1 MiB of this server's memory: half of it
//! in the receive window of the stream to the agent, the rest in the buffers of two HTTP
//! connections.

use std::net::IpAddr;

use knot_core::{
    id::Id,
    model::{Space, User},
};
use knot_server_state::{access::Caller, problem::Code};

use super::{
    admission::{Activity, Admission, Client, Holder, Seat},
    pages::ErrorReply,
};

/// Maximum number of requests on a listener. It is well below the number of connections, so that
/// knot's pages and API stay reachable.
const MAX_REQUESTS: usize = 2_048;
/// Maximum number for one space. Its agent serves 1,000 sessions, terminals included.
const MAX_PER_SPACE: usize = 512;
/// Maximum number for one visitor. A browser sends up to 100 at a time over HTTP/2.
const MAX_PER_VISITOR: usize = 128;

/// A party that a request counts for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Party {
    /// The space.
    Space(Id<Space>),
    /// A visitor who is signed in.
    User(Id<User>),
    /// A visitor who is not signed in.
    Anonymous(Client),
}

impl Holder for Party {
    fn limit(self) -> usize {
        match self {
            Self::Space(_) => MAX_PER_SPACE,
            Self::User(_) | Self::Anonymous(_) => MAX_PER_VISITOR,
        }
    }
}

/// The requests to ports that are in progress.
pub(super) struct Requests(Admission<Party>);

impl Default for Requests {
    fn default() -> Self {
        Self(Admission::new(MAX_REQUESTS))
    }
}

impl Requests {
    /// Admits a request to a space, unless there are too many.
    pub(super) fn admit(
        &self,
        space: Id<Space>,
        caller: Option<&Caller>,
        client: Option<IpAddr>,
    ) -> Result<Seat<Party>, ErrorReply> {
        let visitor = match caller {
            Some(caller) => Some(Party::User(caller.user)),
            None => client.map(|client| Party::Anonymous(client.into())),
        };
        let parties: Vec<_> = visitor.into_iter().chain([Party::Space(space)]).collect();
        self.0.admit(&parties, &Activity::start()).ok_or_else(busy)
    }
}

/// Returns the reply to a request that exceeds a limit.
pub(super) fn busy() -> ErrorReply {
    let detail = "Too many requests to this space, or from you, are in progress. Try again in a \
                  moment.";
    ErrorReply::new(Code::Busy, "Too many requests", detail).with_retry()
}
