//! Callbacks of the SSH library. They run in the connection's only loop, so they return at once and
//! leave slow work to tasks.
//!
//! `SSH_CONNECTION` ends with `0.0.0.0 22`, because the endpoint is not in the space.
//!
//! Only SSH sessions get `SSH_CLIENT` and `SSH_CONNECTION`; `knot exec` and knot's terminals do not. `ssh` reports its
//! closed output with a request that the library drops. So `ssh app.knot yes | head` does not end, unlike `knot exec`.

use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use knot_protocol::agent::{Command, Target, TerminalSize};
use russh::{
    Channel, ChannelId, ChannelOpenFailure, Pty, Sig,
    keys::Certificate,
    server::{Auth, ChannelOpenHandle, Msg, PublicKeyOffer, Response, Session, VerifiedPublicKey},
};
use tokio::sync::oneshot;

use super::{
    channel::{ChannelWriter, signal_number},
    config::WINDOW_SIZE,
    connection::{Connection, Listening},
    endpoint::{Attempt, Login, Verdict},
    forward,
    inbox::{FULL_DELAY, TRICKLE},
    listen,
    session::{self, SessionKind, SessionRequest},
};

/// Maximum number of environment variables from a client, and maximum length of each, in bytes.
const MAX_VARIABLES: usize = 64;
const MAX_VARIABLE_LEN: usize = 8 << 10;

/// The callbacks for one connection.
pub(super) struct Handler {
    connection: Arc<Connection>,
    accepted: Option<oneshot::Sender<()>>,
    /// The login of the last attempt. It counts only if the library accepts that attempt.
    login: Option<Login>,
    /// Session channels on which no command, shell or file transfer has started.
    requests: HashMap<ChannelId, SessionRequest>,
}

type Done = Result<(), russh::Error>;

impl Handler {
    pub(super) fn new(connection: Arc<Connection>, accepted: oneshot::Sender<()>) -> Self {
        Self { connection, accepted: Some(accepted), login: None, requests: HashMap::new() }
    }

    fn authenticate(&mut self, name: &str, attempt: Attempt<'_>) -> Auth {
        let (login, reply) = match self.connection.endpoint.authenticate(name, attempt) {
            Verdict::SignedIn(login) => (Some(login), Auth::Accept),
            Verdict::Reply(reply) => (None, reply),
        };
        self.login = login;
        reply
    }

    fn start_session(
        &mut self,
        channel: ChannelId,
        session: &mut Session,
        kind: SessionKind,
    ) -> Done {
        let Some(request) = self.requests.remove(&channel) else {
            return session.channel_failure(channel);
        };
        let state = self.connection.open_channel_state(channel);
        let Some(state) = state.filter(|state| state.seat.get().is_some()) else {
            return session.channel_failure(channel);
        };
        session.channel_success(channel)?;
        let connection = Arc::clone(&self.connection);
        self.connection.tasks.spawn(async move {
            session::run(&connection, &state, request, kind).await;
            connection.close_channel(channel);
        });
        Ok(())
    }

    fn receive(&mut self, channel: ChannelId, data: &[u8]) -> bool {
        let Some(state) = self.connection.open_channel_state(channel) else { return false };
        if state.inbox.push(data).is_err() {
            tracing::warn!(from = %self.connection.from, "SSH channel closed, client ignores its window");
            state.closed.cancel();
        }
        state.inbox.is_full()
    }
}

impl russh::server::Handler for Handler {
    type Error = russh::Error;

    async fn auth_none(&mut self, name: &str) -> Result<Auth, russh::Error> {
        Ok(self.authenticate(name, Attempt::Keyless))
    }

    async fn auth_keyboard_interactive<'a>(
        &'a mut self,
        name: &str,
        _: &str,
        _: Option<Response<'a>>,
    ) -> Result<Auth, russh::Error> {
        Ok(self.authenticate(name, Attempt::Interactive))
    }

    async fn auth_publickey_offered(
        &mut self,
        name: &str,
        offer: PublicKeyOffer<'_>,
    ) -> Result<Auth, russh::Error> {
        Ok(self.authenticate(name, Attempt::Offer(offer)))
    }

    async fn auth_publickey(
        &mut self,
        name: &str,
        key: VerifiedPublicKey<'_>,
    ) -> Result<Auth, russh::Error> {
        Ok(self.authenticate(name, Attempt::Key(key)))
    }

    async fn auth_openssh_certificate(
        &mut self,
        name: &str,
        certificate: &Certificate,
    ) -> Result<Auth, russh::Error> {
        Ok(self.authenticate(name, Attempt::Certificate(certificate)))
    }

    async fn auth_succeeded(&mut self, _: &mut Session) -> Done {
        if let Some(login) = self.login.take() {
            let _ = self.connection.login.set(login);
        }
        if let Some(accepted) = self.accepted.take() {
            let _ = accepted.send(());
        }
        Ok(())
    }

    async fn channel_open_session(
        &mut self,
        channel: Channel<Msg>,
        reply: ChannelOpenHandle,
        session: &mut Session,
    ) -> Done {
        if self.login().is_none() {
            reply.reject(ChannelOpenFailure::AdministrativelyProhibited).await;
            return Ok(());
        }
        let id = channel.id();
        let connection = Arc::clone(&self.connection);
        // No callback reports the end of a channel that got no seat.
        self.requests.retain(|id, _| connection.open_channel_state(*id).is_some());
        let state = connection.channel_state(id);
        let address = self.connection.from;
        let from = format!("{} {}", address.ip().to_canonical(), address.port());
        // Dropping the reading half makes the library pass all data to `data`.
        let (_, half) = channel.split();
        let request = SessionRequest {
            channel: ChannelWriter::new(half, session.handle()),
            environment: [
                ("SSH_CLIENT", format!("{from} 22")),
                ("SSH_CONNECTION", format!("{from} 0.0.0.0 22")),
            ]
            .map(|(name, value)| (name.to_owned(), value))
            .into(),
            terminal: None,
            modes: Vec::new(),
        };
        self.requests.insert(id, request);
        self.connection.tasks.spawn(async move {
            if let Some(Some(seat)) =
                state.closed.run_until_cancelled(connection.seats.wait()).await
            {
                state.seat.set(seat).ok();
                reply.accept().await;
            } else {
                connection.close_channel(id);
                reply.reject(ChannelOpenFailure::ResourceShortage).await;
            }
        });
        Ok(())
    }

    async fn channel_open_direct_tcpip(
        &mut self,
        channel: Channel<Msg>,
        host: &str,
        port: u32,
        _: &str,
        _: u32,
        reply: ChannelOpenHandle,
        session: &mut Session,
    ) -> Done {
        let Ok(port) = u16::try_from(port) else {
            reply.reject(ChannelOpenFailure::ConnectFailed).await;
            return Ok(());
        };
        let (to, connection) =
            (Target::Tcp { host: host.to_owned(), port }, self.connection.clone());
        self.connection.tasks.spawn(forward::connect(
            connection,
            channel,
            session.handle(),
            reply,
            to,
        ));
        Ok(())
    }

    async fn channel_open_direct_streamlocal(
        &mut self,
        channel: Channel<Msg>,
        path: &str,
        reply: ChannelOpenHandle,
        session: &mut Session,
    ) -> Done {
        let (to, connection) = (Target::Unix(path.to_owned()), self.connection.clone());
        self.connection.tasks.spawn(forward::connect(
            connection,
            channel,
            session.handle(),
            reply,
            to,
        ));
        Ok(())
    }

    async fn channel_open_confirmation(
        &mut self,
        id: ChannelId,
        _: u32,
        _: u32,
        _: &mut Session,
    ) -> Done {
        // The state must exist before the first data, which may arrive at once.
        self.connection.channel_state(id);
        Ok(())
    }

    async fn data(&mut self, channel: ChannelId, data: &[u8], _: &mut Session) -> Done {
        if self.receive(channel, data) {
            tokio::time::sleep(FULL_DELAY).await;
        }
        Ok(())
    }

    fn adjust_window(&mut self, _: ChannelId, _: u32) -> u32 {
        if self.connection.is_full() { TRICKLE } else { WINDOW_SIZE }
    }

    async fn channel_eof(&mut self, channel: ChannelId, _: &mut Session) -> Done {
        if let Some(state) = self.connection.open_channel_state(channel) {
            state.inbox.end();
        }
        Ok(())
    }

    async fn channel_close(&mut self, channel: ChannelId, _: &mut Session) -> Done {
        self.requests.remove(&channel);
        self.connection.close_channel(channel);
        Ok(())
    }

    async fn pty_request(
        &mut self,
        channel: ChannelId,
        term: &str,
        columns: u32,
        rows: u32,
        _: u32,
        _: u32,
        modes: &[(Pty, u32)],
        session: &mut Session,
    ) -> Done {
        let allowed = self.login().is_some_and(|login| login.permissions.terminal);
        let Some(request) = self.requests.get_mut(&channel).filter(|_| allowed) else {
            return session.channel_failure(channel);
        };
        request.terminal = Some(size(columns, rows));
        if !term.is_empty() {
            request.environment.insert("TERM".to_owned(), term.to_owned());
        }
        let known = modes.iter().filter(|(code, _)| *code != Pty::TTY_OP_END);
        request.modes = known.map(|(code, value)| (*code as u8, *value)).collect();
        session.channel_success(channel)
    }

    async fn env_request(
        &mut self,
        channel: ChannelId,
        name: &str,
        value: &str,
        session: &mut Session,
    ) -> Done {
        let request = self.requests.get_mut(&channel).filter(|request| {
            request.environment.len() < MAX_VARIABLES
                && name.len() + value.len() <= MAX_VARIABLE_LEN
                && is_variable_allowed(name)
        });
        match request {
            Some(request) => {
                request.environment.insert(name.to_owned(), value.to_owned());
                session.channel_success(channel)
            }
            None => session.channel_failure(channel),
        }
    }

    async fn agent_request(
        &mut self,
        channel: ChannelId,
        _: &mut Session,
    ) -> Result<bool, russh::Error> {
        let allowed = self.login().is_some_and(|login| login.permissions.agent);
        let granted = allowed && self.requests.contains_key(&channel);
        self.connection.forwards_agent.fetch_or(granted, Relaxed);
        Ok(granted)
    }

    async fn x11_request(
        &mut self,
        channel: ChannelId,
        _: bool,
        _: &str,
        _: &str,
        _: u32,
        session: &mut Session,
    ) -> Done {
        session.channel_failure(channel)
    }

    async fn shell_request(&mut self, channel: ChannelId, session: &mut Session) -> Done {
        self.start_session(channel, session, SessionKind::Command(Command::Login))
    }

    async fn exec_request(
        &mut self,
        channel: ChannelId,
        line: &[u8],
        session: &mut Session,
    ) -> Done {
        self.start_session(channel, session, SessionKind::Command(Command::Line(as_text(line))))
    }

    async fn subsystem_request(
        &mut self,
        channel: ChannelId,
        name: &str,
        session: &mut Session,
    ) -> Done {
        match name {
            "sftp" => self.start_session(channel, session, SessionKind::Files),
            _ => session.channel_failure(channel),
        }
    }

    async fn window_change_request(
        &mut self,
        channel: ChannelId,
        columns: u32,
        rows: u32,
        _: u32,
        _: u32,
        session: &mut Session,
    ) -> Done {
        if let Some(state) = self.connection.open_channel_state(channel) {
            state.size.send_replace(Some(size(columns, rows)));
        }
        session.channel_success(channel)
    }

    async fn signal(&mut self, channel: ChannelId, signal: Sig, session: &mut Session) -> Done {
        match (self.connection.open_channel_state(channel), signal_number(&signal)) {
            (Some(state), Some(signal)) => {
                state.signal(signal);
                session.channel_success(channel)
            }
            _ => session.channel_failure(channel),
        }
    }

    async fn tcpip_forward(
        &mut self,
        address: &str,
        port: &mut u32,
        session: &mut Session,
    ) -> Result<bool, russh::Error> {
        let at = Listening::Tcp(address.to_owned(), *port);
        let listening = listen::listen(&self.connection, session.handle(), at).await;
        *port = listening.unwrap_or(*port);
        Ok(listening.is_some())
    }

    async fn cancel_tcpip_forward(
        &mut self,
        address: &str,
        port: u32,
        _: &mut Session,
    ) -> Result<bool, russh::Error> {
        Ok(listen::cancel(&self.connection, &Listening::Tcp(address.to_owned(), port)))
    }

    async fn streamlocal_forward(
        &mut self,
        path: &str,
        session: &mut Session,
    ) -> Result<bool, russh::Error> {
        let at = Listening::Unix(path.to_owned());
        Ok(listen::listen(&self.connection, session.handle(), at).await.is_some())
    }

    async fn cancel_streamlocal_forward(
        &mut self,
        path: &str,
        _: &mut Session,
    ) -> Result<bool, russh::Error> {
        Ok(listen::cancel(&self.connection, &Listening::Unix(path.to_owned())))
    }
}

impl Handler {
    fn login(&self) -> Option<&Login> {
        self.connection.login.get()
    }
}

/// Returns a command line as text. One that is not UTF-8, for example because of a file's name,
/// becomes a command for POSIX shells that runs the same bytes.
fn as_text(line: &[u8]) -> String {
    String::from_utf8(line.to_vec()).unwrap_or_else(|_| {
        let escaped = line.iter().map(|byte| match char::from(*byte) {
            plain if plain.is_ascii_alphanumeric() => plain.to_string(),
            _ => format!("\\{byte:03o}"),
        });
        format!("eval \"$(printf '{}')\"", escaped.collect::<String>())
    })
}

fn size(columns: u32, rows: u32) -> TerminalSize {
    let cells = |n: u32, none: u16| match u16::try_from(n).unwrap_or(u16::MAX) {
        0 => none,
        n => n,
    };
    TerminalSize { columns: cells(columns, 80), rows: cells(rows, 24) }
}

/// Whether a client may set this environment variable: those for the terminal, the language and the
/// time zone, and those of git.
fn is_variable_allowed(name: &str) -> bool {
    let plain = name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
    let known = ["LANG", "LANGUAGE", "TERM", "COLORTERM", "NO_COLOR", "TZ"].contains(&name)
        || ["LC_", "GIT_", "TERM_PROGRAM"].iter().any(|start| name.starts_with(start));
    plain && known
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_variables_are_accepted() {
        for name in ["LANG", "LC_ALL", "TERM", "COLORTERM", "GIT_AUTHOR_NAME", "TERM_PROGRAM"] {
            assert!(is_variable_allowed(name), "{name}");
        }
        for name in ["LD_PRELOAD", "PATH", "LANG=x", "LC_\n", "HOME", "SSH_AUTH_SOCK", ""] {
            assert!(!is_variable_allowed(name), "{name}");
        }
    }
}
