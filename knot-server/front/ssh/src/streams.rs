//! Opens the sessions of a connection with the agent of its space.

use futures_util::future::BoxFuture;
use knot_core::agent::Open;
use knot_server_state::app::{ReachError, agent_stream};
use knot_ssh::{Entry, OpenError, ProgressFn, Session, Space};

use super::connector::SpaceConnector;

/// The space of one connection.
pub(super) struct Streams {
    pub(super) connector: SpaceConnector,
}

impl Space for Streams {
    fn enter<'a>(
        &'a self,
        entry: Entry,
        progress: ProgressFn<'a>,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(self.connector.ensure_running(entry, progress))
    }

    fn open<'a>(
        &'a self,
        open: &'a Open,
        _: ProgressFn<'a>,
    ) -> BoxFuture<'a, Result<Session, OpenError>> {
        let mut open = open.clone();
        if let Open::Listen { user, .. } = &mut open {
            *user = Some(self.connector.caller.user.uuid());
        }
        Box::pin(async move { self.open_plain(&open).await })
    }

    fn explain(&self, why: String) -> String {
        self.connector.with_offer(why)
    }
}

impl Streams {
    /// Opens a session that ends with its route.
    async fn open_plain(&self, open: &Open) -> Result<Session, OpenError> {
        let (reach, space) = (&*self.connector.app.reach, self.connector.space());
        let opened = match open {
            Open::Exec(_) => agent_stream::open(reach, space, open).await.map_err(Into::into),
            _ => agent_stream::open_ready(reach, space, open).await,
        };
        match opened {
            Ok(agent_stream::Session { reader, writer, bound, lost }) => {
                Ok(Session { reader, writer, bound, lost })
            }
            Err(agent_stream::Error::Reach(error)) => Err(not_reached(error)),
            Err(agent_stream::Error::Refused { refusal, why }) => {
                Err(OpenError::Refused { refusal, why })
            }
        }
    }
}

fn not_reached(error: ReachError) -> OpenError {
    let why = error.to_string();
    match error {
        ReachError::NotRunning => OpenError::NotRunning(why),
        ReachError::NoAgent { .. } => OpenError::NoAgent(why),
        _ => OpenError::Broken(why),
    }
}
