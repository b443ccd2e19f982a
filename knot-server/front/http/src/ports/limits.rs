//! Limits on requests to ports that are in progress at the same time.
//!
//! While a client reads nothing, its response takes about 1 MiB of this server's memory: half of it
//! in the receive window of the stream to the agent, the rest in the buffers of two HTTP
//! connections. A request above a limit waits, because it has no response yet.

use std::net::IpAddr;

use knot_admission::{Admission, Client, Holder, Seat};
use knot_core::{
    id::Id,
    model::{Space, User},
};
use knot_server_state::problem::Code;

use super::pages::ErrorReply;

/// Maximum number of requests on a listener. It is well below the number of connections, so that
/// knot's pages and API stay reachable.
const MAX_REQUESTS: usize = 2_048;
/// Maximum number for one space. Its agent serves 1,000 sessions, terminals included.
const MAX_PER_SPACE: usize = MAX_UPGRADES_PER_SPACE + MAX_PER_VISITOR;
/// Maximum number of upgrades among them. They last long, so they must leave room for the others.
const MAX_UPGRADES_PER_SPACE: usize = 512;
/// Maximum number of each [`Kind`] for one visitor.
const MAX_PER_VISITOR: usize = 128;
/// Maximum number of uploads for a visitor who is signed in. A browser sends 100 on each connection.
const MAX_UPLOADS_PER_USER: usize = 3 * MAX_PER_VISITOR;

/// The kind of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    /// A request that ends with its response.
    Plain,
    /// An HTTP/2 request with a body. Few of them can wait, so other kinds must not take their seats.
    Upload,
    /// A request for another protocol, such as WebSocket.
    Upgrade,
}

/// A party that a request counts for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Party {
    /// The space.
    Space(Id<Space>),
    /// The upgraded connections of the space.
    Upgrades(Id<Space>),
    /// A visitor who is signed in.
    User(Id<User>, Kind),
    /// A visitor who is not signed in.
    Anonymous(Client, Kind),
}

impl Holder for Party {
    fn limit(self) -> usize {
        match self {
            Self::Space(_) => MAX_PER_SPACE,
            Self::Upgrades(_) => MAX_UPGRADES_PER_SPACE,
            Self::User(_, Kind::Upload) => MAX_UPLOADS_PER_USER,
            Self::User(..) | Self::Anonymous(..) => MAX_PER_VISITOR,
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
    /// Admits a request to a space once it is its turn. Fails if too many wait, or for too long.
    pub(super) async fn admit(
        &self,
        space: Id<Space>,
        user: Option<Id<User>>,
        client: Option<IpAddr>,
        kind: Kind,
    ) -> Result<Seat<Party>, ErrorReply> {
        let visitor = match user {
            Some(user) => Some(Party::User(user, kind)),
            None => client.map(|client| Party::Anonymous(client.into(), kind)),
        };
        let upgrades = (kind == Kind::Upgrade).then_some(Party::Upgrades(space));
        let parties: Vec<_> =
            visitor.into_iter().chain(upgrades).chain([Party::Space(space)]).collect();
        self.0.wait(&parties).await.map_err(|reason| self.reject(space, &reason.to_string()))
    }

    /// Logs that a request exceeded a limit, and returns its reply.
    pub(super) fn reject(&self, space: Id<Space>, reason: &str) -> ErrorReply {
        if self.0.should_warn() {
            tracing::warn!(
                %space,
                reason,
                "request to a port rejected: too many are in progress; check that the program in \
                 the space responds"
            );
        }
        let detail = "Too many requests to this space, or from you, are in progress. Try again in a \
                      moment.";
        ErrorReply::new(Code::Busy, "Too many requests", detail).with_retry()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, future::join_all};
    use tokio::task::unconstrained;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn two_pages_of_1000_modules_load_while_all_websockets_are_taken() {
        let (requests, space) = (&Requests::default(), Id::default());
        let admit =
            |n: u8, kind| requests.admit(space, None, Some(IpAddr::from([192, 0, 2, n])), kind);
        let mut sockets = Vec::new();
        for n in (0..4).cycle().take(MAX_UPGRADES_PER_SPACE) {
            sockets.push(admit(n, Kind::Upgrade).await.unwrap());
        }
        assert!(unconstrained(admit(4, Kind::Upgrade)).now_or_never().is_none());

        let (mut seats, mut waiting) = (Vec::new(), Vec::new());
        for _ in 0..2_000 {
            let mut request = Box::pin(admit(0, Kind::Plain));
            match unconstrained(request.as_mut()).now_or_never() {
                Some(seat) => seats.push(seat.unwrap()),
                None => waiting.push(request.map(|seat| seat.is_ok())),
            }
        }
        assert_eq!(seats.len(), MAX_PER_VISITOR);
        drop(seats);
        assert!(!join_all(waiting).await.contains(&false));
        assert!(sockets.iter().all(|seat| seat.activity().displaced().now_or_never().is_none()));
    }

    #[tokio::test(start_paused = true)]
    async fn three_connections_upload_while_long_requests_hold_all_other_seats() {
        let (requests, space, user) = (Requests::default(), Id::default(), Some(Id::default()));
        let mut seats = Vec::new();
        for kind in [Kind::Plain; MAX_PER_VISITOR].into_iter().chain([Kind::Upload; 300]) {
            let seat = unconstrained(requests.admit(space, user, None, kind)).now_or_never();
            seats.push(seat.unwrap().unwrap());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_rejection_uses_up_the_warning_of_its_minute() {
        let requests = Requests(Admission::new(0));
        assert!(requests.0.should_warn());
        assert!(requests.admit(Id::default(), None, None, Kind::Plain).await.is_err());
        assert!(!requests.0.should_warn());
    }
}
