//! `knot cp`: copies files to and from a space, over SFTP.
//!
//! Paths and names are bytes. An entry that cannot be copied is reported, and the copy continues.
//! A program in the space can answer in place of the SFTP server, so no response is trusted.

mod copied;
mod copy_path;
mod download;
mod error;
mod files;
mod local;
mod part;
mod session;
mod stream;
mod upload;

use std::ffi::OsString;

use clap::Args;

use self::copied::Copied;
use self::copy_path::CopyPath;
use self::files::Files;
use super::context::Context;
use super::ensure_running::{Entry, open_when_running};
use super::failure::Failure;
use super::progress::Progress;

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
}

/// Copies files between this machine and a space.
pub(crate) async fn run(context: &Context, options: Cp) -> Result<(), Failure> {
    let Cp { source, target, recursive } = options;
    let progress =
        Progress::new(&error::shown(source.as_encoded_bytes()), context.shows_progress());
    let mut copied = Copied::new(progress);
    match (CopyPath::parse(&source), CopyPath::parse(&target)) {
        (CopyPath::Local(from), CopyPath::Remote { space, path }) => {
            let mut files = open(context, &space).await?;
            upload::copy(&mut files, &from, path, recursive, &mut copied).await?;
        }
        (CopyPath::Remote { space, path }, CopyPath::Local(to)) => {
            let mut files = open(context, &space).await?;
            download::copy(&mut files, path, &to, recursive, &mut copied).await?;
        }
        (CopyPath::Local(_), CopyPath::Local(_)) => {
            return Err(Failure::usage("both paths are local: write one of them as SPACE:PATH"));
        }
        (CopyPath::Remote { .. }, CopyPath::Remote { .. }) => {
            return Err(Failure::usage("both paths are in spaces: copy to this machine first"));
        }
    }
    copied.finish(context)
}

async fn open(context: &Context, space: &str) -> Result<Files, Failure> {
    let client = context.client()?;
    let open = async || stream::open(&client, space).await;
    Ok(Files::new(open_when_running(context, &client, space, Entry::Program, open).await?).await?)
}
