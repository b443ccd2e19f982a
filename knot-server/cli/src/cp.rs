//! `knot cp`: copies files to and from a space, over SFTP.
//!
//! Paths and names are bytes. An entry that cannot be copied is reported, and the copy continues.
//! A program in the space can answer in place of the SFTP server, so no response is trusted.
//!
//! A link that the user names is followed. Inside a directory, a link is copied as a link, and nothing is written
//! through one. An entry fails if it is a socket, FIFO or device, is unreadable, changes during the copy, has a target
//! of another type, or has the target of an earlier entry. The command then copies the others, and exits with 1.
//!
//! If the target is a directory, the copy goes into it, under the name that the user has typed.

mod copied;
mod copy_path;
mod download;
mod error;
mod files;
mod local;
mod part;
pub(crate) mod remove;
mod session;
pub(crate) mod single;
mod stream;
mod upload;

use std::ffi::{OsStr, OsString};
use std::io::{self, IsTerminal as _};
use std::path::Path;

use clap::Args;
use knot_api::{Space, routes};

use self::copied::Copied;
use self::copy_path::{CopyPath, RemotePath};
use self::download::Depth;
use self::error::Error;
use self::files::Files;
use self::stream::{Connection, Reach};
use super::byte_stream::ByteStream;
use super::carrier::Carrier;
use super::client::Liveness;
use super::context::Context;
use super::ensure_running::{Entry, ensure_running};
use super::failure::Failure;
use super::lasting::{Lasting, Reconnect};
use super::progress::Progress;
use super::termination;
use super::text::clean;

/// Maximum number of times that a copy begins again through another server.
const MAX_FAILOVERS: usize = 8;

#[derive(Debug, Args)]
pub(crate) struct Cp {
    /// Local path, or SPACE:PATH; a path in a space is relative to the home directory unless it
    /// begins with /
    source: OsString,
    /// Local path, or SPACE:PATH
    target: OsString,
    /// Copy a directory and its content
    #[arg(long, short)]
    recursive: bool,
    /// Do not start a space that is stopped or has failed; use the files that survive a stop
    #[arg(long)]
    no_start: bool,
    /// Read an unused volume or previous changes, at SPACE:/.volumes/NAME; the space may run or not
    #[arg(long)]
    unused: bool,
    #[command(flatten)]
    reconnect: Reconnect,
}

/// Copies files between this machine and a space.
pub(crate) async fn run(context: &Context, options: Cp) -> Result<(), Failure> {
    let Cp { source, target, recursive, no_start, unused, reconnect } = options;
    let reach = match (unused, no_start) {
        (true, _) => Reach::Unused,
        (false, true) => Reach::AlsoStopped,
        (false, false) => Reach::Running,
    };
    let progress = Progress::new("copying", context.shows_progress());
    let mut copied = Copied::new(progress);
    let (copying, has_made_directory) = match (CopyPath::parse(&source), CopyPath::parse(&target)) {
        (CopyPath::Local(_), CopyPath::Remote { .. }) if unused => {
            return Err(Failure::usage(
                "--unused only reads: to change the files, attach or restore the volume, and copy without --unused",
            ));
        }
        (CopyPath::Local(from), CopyPath::Remote { space, path }) => {
            let mut into = None;
            let copy = async |files: &mut Files, copied: &mut Copied| {
                upload::copy(files, &from, (path.clone(), &mut into), recursive, copied).await
            };
            let copying = supervised(context, reconnect, &space, reach, &mut copied, copy).await;
            (copying, into == Some(false) && from.is_dir())
        }
        (CopyPath::Remote { space, path }, CopyPath::Local(to)) => {
            let (into, depth) = (to.is_dir(), if recursive { Depth::Tree } else { Depth::File });
            let copy = async |files: &mut Files, copied: &mut Copied| {
                let may_be_unused = !unused && path.bytes().starts_with(b"/.volumes/");
                if may_be_unused && files.find(&path).await?.is_none() {
                    return Err(Error::Entry(Failure::operation(format!(
                        "cannot access {path} in the space: no such file or directory; if no service uses \
                         the volume, add --unused"
                    ))));
                }
                download::copy(files, path.clone(), (&to, into), depth, copied).await
            };
            let copying = supervised(context, reconnect, &space, reach, &mut copied, copy).await;
            (copying, !into && to.is_dir())
        }
        (CopyPath::Local(_), CopyPath::Local(_)) => {
            return Err(Failure::usage("both paths are local: write one of them as SPACE:PATH"));
        }
        (CopyPath::Remote { .. }, CopyPath::Remote { .. }) => {
            return Err(Failure::usage("both paths are in spaces: copy to this machine first"));
        }
    };
    let result = copying.and_then(|()| copied.finish(context));
    let source = source.to_string_lossy();
    if result.is_err() && recursive && has_made_directory && !source.ends_with("/.") {
        let content = clean(&format!("{}/.", source.trim_end_matches('/')));
        eprintln!(
            "Note: the target exists now, so a further copy would go into it. To resume, write the source as {content}"
        );
    }
    result
}

/// Copies entries of the directory `name` in `folder`, or in the nearest directory above it, into a local directory.
/// It skips those that do not exist, and starts no space.
pub(crate) async fn from_nearest(
    context: &Context,
    space: &str,
    (folder, name): (&str, &str),
    entries: &[&str],
    to: &Path,
) -> Result<(), Failure> {
    // The user has not named these files, so no line about them should stay.
    let is_shown = context.shows_progress() && io::stderr().is_terminal();
    let mut copied = Copied::new(Progress::new("copying", is_shown));
    let copy = async |files: &mut Files, copied: &mut Copied| {
        for above in Path::new(folder).ancestors() {
            let directory = RemotePath::new(above.join(name).into_os_string().into_encoded_bytes());
            if files.find(&directory).await?.is_none() {
                continue;
            }
            for entry in entries {
                let from = directory.join(OsStr::new(entry));
                if files.find(&from).await?.is_some() {
                    download::copy(files, from, (to, true), Depth::TreeWithoutLinks, copied)
                        .await?;
                }
            }
            return Ok(());
        }
        Err(Error::entry(name, "it is not among the files that survive a stop"))
    };
    supervised(context, Reconnect::default(), space, Reach::AlsoStopped, &mut copied, copy).await
}

/// Runs a copy, and closes its stream however it ends.
async fn supervised(
    context: &Context,
    reconnect: Reconnect,
    space: &str,
    reach: Reach,
    copied: &mut Copied,
    copy: impl AsyncFnMut(&mut Files, &mut Copied) -> Result<(), Error>,
) -> Result<(), Failure> {
    let lasting = Lasting::with_options(&context.client()?, reconnect)?;
    let work = with_failover(context, &lasting, space, reach, copied, copy);
    lasting.supervise(termination::SIGNALS, Box::pin(work)).await
}

/// Runs a copy. If its stream cannot outlive a server that fails or is cut off, resumes the copy on a new stream.
async fn with_failover(
    context: &Context,
    lasting: &Lasting,
    space: &str,
    mut reach: Reach,
    copied: &mut Copied,
    mut copy: impl AsyncFnMut(&mut Files, &mut Copied) -> Result<(), Error>,
) -> Result<(), Failure> {
    let client = lasting.client();
    let mut opened = match stream::open(lasting, space, reach).await {
        Err(failure) if reach == Reach::Running && failure.has_code("not_running") => {
            let opened;
            (opened, reach) = start_and_open(context, lasting, space, copied).await?;
            opened
        }
        opened => opened?,
    };
    let mut failovers = 0;
    loop {
        let (stream, connection) = opened;
        let result = async { copy(&mut Files::new(stream).await?, copied).await }.await;
        if !matches!(result, Err(Error::Lost(_))) || failovers == MAX_FAILOVERS {
            return Ok(result?);
        }
        failovers += 1;
        client.take_failover();
        let reopen = stream::open(lasting, space, reach);
        let again = match &connection.carrier {
            Carrier::Lasting(_, history) if history.was_refused() => reopen.await.ok(),
            Carrier::Lasting(..) => None,
            Carrier::Plain(watchdog, _) if watchdog.liveness() == Liveness::Silent => {
                Some(reopen.await?)
            }
            // If the same server responds, it was not the cause.
            Carrier::Plain(..) => reopen.await.ok().filter(|_| client.take_failover()),
        };
        let Some(again) = again else {
            let Some(cause) = connection.cause(client, space).await else {
                return Ok(result?);
            };
            return Err(Failure::operation(format!(
                "cannot finish the copy: {cause}; once you can enter the space, repeat the command to resume"
            )));
        };
        opened = again;
        copied.begin_again(&connection.server);
    }
}

/// Starts a space, and connects to it. If it cannot start, connects to the files that survive a stop.
async fn start_and_open(
    context: &Context,
    lasting: &Lasting,
    space: &str,
    copied: &Copied,
) -> Result<((ByteStream, Connection), Reach), Failure> {
    let client = lasting.client();
    let shown = client.get::<Space>(&routes::GET_SPACE.at([space])).await?.value;
    let Err(cause) = ensure_running(context, client, shown, Entry::Program).await else {
        return Ok((stream::open(lasting, space, Reach::Running).await?, Reach::Running));
    };
    match stream::open(lasting, space, Reach::AlsoStopped).await {
        // The user is not the owner.
        Err(failure) if failure.has_code("not_running") => Err(cause),
        opened => {
            copied.note_no_start(cause);
            Ok((opened?, Reach::AlsoStopped))
        }
    }
}
