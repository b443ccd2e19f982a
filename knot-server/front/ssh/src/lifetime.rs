//! Serves a connection from its handshake to whatever ends it.
//!
//! When a space stops, the gateway closes the connection, unless that serves as a jump to other spaces.
//!
//! `ssh -i KEY` does not pass its key to a jump. So a client can make one jump without signing in. The nested
//! connection takes over its slot and its time limit, and both end together.

use std::{future::pending, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use knot_server_monitoring::metrics::METRICS;
use knot_server_state::app::{App, DrainReason};
use knot_ssh::{Client, Ending};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;

use super::{
    connector::RunChange,
    limits::Slot,
    visitor::{Jumps, Peer, Shared, SignedIn, Visitor},
};

/// How long a client may take to send its version string, with which the key exchange begins.
const GREETING_TIMEOUT: Duration = Duration::from_secs(20);
/// How long it may take to sign in, as with `sshd`. Its user may be checking a fingerprint, or typing a passphrase.
const SIGN_IN_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the last bytes of a nested connection may take to pass the one that carries it.
const LAST_BYTES_TIMEOUT: Duration = Duration::from_secs(2);
const STOPPING: &str = "this server is stopping: connect again to reach another one";
const REMOVED: &str = "this server was removed from its cluster: connect to another one";

/// The slot and the time limit of a connection whose user has not signed in.
pub(super) struct Probation {
    /// `None` for a jump of a user who has signed in.
    slot: Option<Slot>,
    deadline: Instant,
}

impl Probation {
    pub(super) fn begin(slot: Option<Slot>) -> Self {
        Self { slot, deadline: Instant::now() + SIGN_IN_TIMEOUT }
    }

    /// Waits until a client is greeted and accepted. Returns the cause if it is not.
    async fn admit(
        &self,
        drain: &CancellationToken,
        greeted: impl Future<Output = Result<Client, russh::Error>>,
    ) -> Result<Client, String> {
        let greeted = timeout(GREETING_TIMEOUT, greeted).await;
        let greeted = greeted.map_err(|_| "the handshake timed out".to_owned())?;
        let client = greeted.map_err(|error| format!("the handshake failed: {error}"))?;
        let accepted = self.bound(drain, client.accepted()).await;
        accepted.ok_or_else(|| "it has left, or its time is up".to_owned())
    }

    /// Runs a step of the sign-in. Returns `None` if time runs out, or if the server stops first.
    async fn bound<T>(
        &self,
        drain: &CancellationToken,
        step: impl Future<Output = Option<T>>,
    ) -> Option<T> {
        drain.run_until_cancelled(timeout_at(self.deadline, step)).await?.ok()?
    }
}

/// Serves one connection until it ends. Returns a boxed future, because connections can be nested.
pub(super) fn serve<S>(
    shared: Shared,
    stream: S,
    peer: Peer,
    probation: Probation,
) -> BoxFuture<'static, ()>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    Box::pin(async move {
        let from = peer.address;
        let (visitor, jumps) = Visitor::new(shared.clone(), peer);
        let (config, tasks) = (Arc::clone(&shared.config), shared.tasks.clone());
        let greeted = Client::greet(config, stream, from, visitor.clone(), tasks);
        let client = match probation.admit(&shared.app.drain, greeted).await {
            Ok(client) => client,
            Err(why) => return tracing::debug!(%from, why, "SSH client has not signed in"),
        };
        match visitor.signed_in() {
            Some(user) => {
                drop(probation.slot);
                supervise(&shared, &visitor, &user, client, jumps).await;
            }
            None => carry_jump(&shared, client, jumps, probation).await,
        }
    })
}

/// Serves a client without a login for as long as its only jump lasts.
async fn carry_jump(shared: &Shared, client: Client, mut jumps: Jumps, probation: Probation) {
    let ending = async {
        let jump = probation.bound(&shared.app.drain, jumps.recv()).await;
        if let Some((stream, peer)) = jump {
            shared.tasks.spawn(serve(shared.clone(), stream, peer, probation)).await.ok();
            sleep(LAST_BYTES_TIMEOUT).await;
        }
        Ending::Closed("this user name allows only one jump to a space".to_owned())
    };
    client.serve_until(ending).await;
}

/// Serves a client that has signed in, and its jumps.
async fn supervise(
    shared: &Shared,
    visitor: &Visitor,
    user: &SignedIn,
    client: Client,
    mut jumps: Jumps,
) {
    let _counted = METRICS.ssh_connections.enter();
    let (notify, silence) = (client.notifier(), client.silence());
    let space_ended = async {
        let Some(connector) = &user.connector else { return pending().await };
        let report = move |change: RunChange| {
            if let RunChange::Ending(notice) = change {
                notify(notice);
            }
        };
        let why = connector.run_ended(report).await;
        // Sessions in the space end by themselves.
        if visitor.has_jumps() { pending().await } else { why }
    };
    let serve_jumps = async {
        while let Some((stream, peer)) = jumps.recv().await {
            shared.tasks.spawn(serve(shared.clone(), stream, peer, Probation::begin(None)));
        }
        pending::<Ending>().await
    };
    let ending = async {
        tokio::select! {
            reason = shared.app.drained() => match reason {
                DrainReason::Stopping => Ending::Draining(STOPPING.to_owned()),
                DrainReason::Stalled => Ending::Closed(reason.message().to_owned()),
                DrainReason::Removed => Ending::Closed(REMOVED.to_owned()),
            },
            why = access_lost(&shared.app, user) => Ending::Revoked(why.to_owned()),
            why = space_ended => Ending::Closed(why),
            () = silence => Ending::Closed("the client does not respond".to_owned()),
            never = serve_jumps => never,
        }
    };
    client.serve_until(ending).await;
}

/// Waits until the user loses access, and returns the cause.
async fn access_lost(app: &App, SignedIn { caller, connector }: &SignedIn) -> &'static str {
    match connector {
        Some(connector) => connector.access_lost().await,
        None => {
            caller.credential_revoked(app).await;
            caller.why_invalid(app)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use knot_ssh::{Attempt, Endpoint, SERVER_ID, Verdict};
    use russh::server::Auth;
    use tokio::io::{AsyncWriteExt as _, DuplexStream, duplex};
    use tokio_util::task::TaskTracker;

    use super::*;

    struct Closed;

    impl Endpoint for Closed {
        fn authenticate(&self, _: &str, _: Attempt<'_>) -> Verdict {
            Verdict::Reply(Auth::reject())
        }

        fn jump<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Option<DuplexStream>> {
            Box::pin(async { None })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_gets_two_minutes_once_the_key_exchange_has_begun() {
        let config = Arc::new(knot_ssh::config(&knot_ssh::host_key(&[1; 32]).unwrap(), SERVER_ID));
        let (from, drain) = (SocketAddr::from(([127, 0, 0, 1], 1)), CancellationToken::new());
        for (sent, seconds) in [("", 20), ("SSH-2.0-test\r\n", 120)] {
            let (mut client, stream) = duplex(64 << 10);
            client.write_all(sent.as_bytes()).await.unwrap();
            let (began, probation) = (Instant::now(), Probation::begin(None));
            let greeted = Client::greet(
                Arc::clone(&config),
                stream,
                from,
                Arc::new(Closed),
                TaskTracker::new(),
            );
            assert!(probation.admit(&drain, greeted).await.is_err());
            assert_eq!(began.elapsed().as_secs(), seconds, "{sent:?}");
        }
    }
}
