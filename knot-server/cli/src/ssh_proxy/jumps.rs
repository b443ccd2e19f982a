//! Passes connections to a gateway: those that have no login, and jumps to other spaces.
//!
//! A nested connection does not end in this process, which asks for no key. With `ssh -L` or `-D`, any program that
//! reaches the forwarded port can begin one.

use std::{
    cell::Cell,
    future::pending,
    io,
    path::Path,
    process::{Command, Stdio},
};

use futures_util::{StreamExt as _, stream::poll_fn};
use knot_ssh::KEYLESS_JUMP;
use tokio::{
    io::{AsyncWriteExt as _, DuplexStream, copy, duplex, split},
    sync::{mpsc, oneshot},
    time::{Instant, sleep},
};

use super::{
    remote_space::BACKOFF,
    visit::{Greeting, greet},
};
use crate::{failure::Failure, lasting::Lasting, ssh::cannot_run, ssh_config};

/// Size of the buffer between a channel and the `ssh` that carries it, in bytes each way.
const BUFFER_SIZE: usize = 256 << 10;

/// A request for the SSH port of a host. It gets no reply if that leads into the space.
pub(super) struct Jump {
    pub(super) host: String,
    pub(super) reply: oneshot::Sender<DuplexStream>,
}

/// The way of one connection to the gateways.
pub(super) struct Jumps<'a> {
    pub(super) known_hosts: &'a Path,
    pub(super) gateways: &'a [String],
    /// Whether a channel has led to another space.
    pub(super) has_jumped: Cell<bool>,
}

impl Jumps<'_> {
    /// Returns an `ssh` that jumps to a space, as for `ProxyJump`.
    ///
    /// The jump needs no key, because it would not get those of `ssh -i`.
    pub(super) fn command(&self, space: &str) -> Command {
        let mut ssh = Command::new("ssh");
        for option in ssh_config::gateway_options(self.known_hosts, self.gateways) {
            ssh.args(["-o", &option]);
        }
        // Such a connection makes only one jump, so it cannot be shared.
        ssh.args(["-o", "ControlPath=none", "-l", KEYLESS_JUMP]);
        ssh.args(["-W", &format!("[{space}]:22"), ssh_config::ANY_SERVER]);
        ssh
    }

    /// Serves the requests of channels. Never returns.
    ///
    /// A connection without a space has no `lasting`. As at a gateway, all its hosts count as spaces.
    pub(super) async fn serve<T>(
        &self,
        mut requests: mpsc::Receiver<Jump>,
        lasting: Option<&Lasting>,
    ) -> T {
        let requests = poll_fn(move |context| requests.poll_recv(context));
        let run = move |jump: Jump| async move {
            if let Err(failure) = self.run(jump, lasting).await {
                eprintln!("knot: {failure}");
            }
        };
        requests.for_each_concurrent(None, run).await;
        pending().await
    }

    async fn run(&self, jump: Jump, lasting: Option<&Lasting>) -> Result<(), Failure> {
        let Jump { host, mut reply } = jump;
        let found = match lasting {
            Some(lasting) => tokio::select! {
                found = is_space(lasting, &host) => found,
                () = reply.closed() => return Ok(()),
            },
            None => Ok(true),
        };
        let (ours, theirs) = duplex(BUFFER_SIZE);
        if matches!(found, Ok(false)) || reply.send(theirs).is_err() {
            return Ok(());
        }
        // After a failure, the channel closes at once.
        found?;
        self.has_jumped.set(true);
        self.carry(&host, ours).await.map_err(|error| cannot_run("ssh", &error))
    }

    /// Copies a nested connection to a gateway and back, until it ends.
    async fn carry(&self, space: &str, nested: DuplexStream) -> io::Result<()> {
        let mut ssh = tokio::process::Command::from(self.command(space));
        // Like this process, it must outlive the signals of a terminal. So it cannot ask anything there.
        ssh.process_group(0).arg("-oBatchMode=yes").kill_on_drop(true);
        let mut child = ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let pipes = child.stdin.take().zip(child.stdout.take());
        let (mut input, mut output) = pipes.ok_or(io::ErrorKind::BrokenPipe)?;
        let (mut reader, mut writer) = split(nested);
        let forth = async move { copy(&mut reader, &mut input).await.ok() };
        let back = async move {
            copy(&mut output, &mut writer).await.ok();
            writer.shutdown().await.ok()
        };
        tokio::join!(forth, back);
        Ok(())
    }
}

/// Returns whether a host is a space that the user may enter. Waits for a server as long as a stream would.
async fn is_space(lasting: &Lasting, host: &str) -> Result<bool, Failure> {
    let name = host.strip_suffix(".knot").unwrap_or(host);
    let (began, mut backoff) = (Instant::now(), BACKOFF);
    loop {
        match greet(lasting.client(), name, &[("resumed", "true")]).await {
            Err(failure) if !failure.is_transient() => return Ok(false),
            Err(failure) if began.elapsed() >= lasting.patience() => return Err(failure),
            Err(_) => sleep(backoff.next_delay()).await,
            Ok(greeting) => return Ok(matches!(greeting, Greeting::Found(..))),
        }
    }
}
