//! Runs one command in a service. The home starts this process through its engine, so no program of the space can.
//!
//! The session is on stdin and stdout, and ends with stdin. The process then stays until all of its descendants have
//! ended. Otherwise the service's first process would inherit them, and PostgreSQL restarts if any child fails.
//!
//! The space's agent cannot find these processes when a confined token is deleted. So those of such a token end with
//! their session.

use std::{
    env,
    ffi::OsString,
    fs::File,
    io::{self, Write as _},
    os::fd::AsFd as _,
    process::ExitCode,
    time::{Duration, Instant},
};

use knot_protocol::{
    agent::{Answer, MAX_CHUNK, Open, Refusal, system::ENTER, window},
    wire::{MAX_AGENT_FRAME, encode_frame, read_frame},
};
use rustix::process::{WaitId, WaitIdOptions, getpid, set_child_subreaper, waitid};
use tokio::{
    io::{duplex, stdin},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use super::{Disconnected, Sessions};
use crate::{
    activity::Activity,
    children::Children,
    family::Family,
    files::Trees,
    program::{CommandContext, Environment},
    stream::{Receiver, Sender},
    system,
};

/// How often to check whether the descendants have ended.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Serves [`SERVE_COMMAND`](knot_protocol::agent::system::SERVE_COMMAND).
pub fn serve_command(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let is_system = arguments.next().is_some_and(|first| first == ENTER);
    if run(is_system).is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run(is_system: bool) -> io::Result<()> {
    // The standard library would hold back what follows the last newline.
    let mut output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let context = prepare(is_system);
    let answer = match &context {
        Ok(_) => Answer::Ready,
        Err(error) => Answer::Refused { refusal: Refusal::Failed, why: error.to_string() },
    };
    output.write_all(&encode_frame(&answer, MAX_AGENT_FRAME).map_err(io::Error::other)?)?;
    let (context, children) = (context?, Children::default());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(async {
        tokio::select! {
            biased;
            reaped = children.reap() => reaped,
            () = serve(context, children.clone(), output) => Ok(()),
        }
    });
    // Nobody may read the last output.
    runtime.shutdown_background();
    result
}

fn prepare(is_system: bool) -> io::Result<CommandContext> {
    let mut environment: Environment = env::vars_os().collect();
    if is_system {
        let own = system::join_service()?.into_iter();
        environment.extend(own.map(|(name, value)| (name.into(), value.into())));
    }
    set_child_subreaper(Some(getpid()))?;
    Ok(CommandContext::of_service(environment, env::current_dir().ok()))
}

async fn serve(context: CommandContext, children: Children, output: File) {
    let sessions =
        Sessions::new(context, children, Activity::new(Instant::now()), Trees::default());
    let ((input, receive), (send, frames)) = (duplex(MAX_CHUNK), duplex(MAX_AGENT_FRAME));
    let gone = CancellationToken::new();
    let (send, mut receive) = (Sender::Stdout(send, gone.clone()), Receiver::Stdin(receive));
    let session = async {
        let first = read_frame::<_, Open>(&mut receive, MAX_AGENT_FRAME).await;
        let Ok(Some(Open::Exec(spec))) = first else { return };
        // There is nobody to notify about a lost stream.
        let _: Result<(), Disconnected> = sessions.0.run(&spec, send, receive).await;
        if spec.job.is_some_and(|job| job.confined) {
            Family::descendants().kill(&sessions.0.shell()).await;
        }
    };
    let relay = async {
        window::serve(input, frames, stdin(), tokio::fs::File::from(output)).await;
        gone.cancel();
    };
    tokio::join!(session, relay);
    let any = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    while waitid(WaitId::All, any).is_ok() {
        sleep(POLL_INTERVAL).await;
    }
}
