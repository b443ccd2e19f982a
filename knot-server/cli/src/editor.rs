//! `knot editor`: manages the editor that all spaces get in the browser.

use std::{fs, path::Path};

use clap::Subcommand;
use knot_api::{Editor, FetchEditor, MAX_EDITOR_SIZE, routes};

use super::client::{ApiResponse, Body, EMPTY};
use super::context::Context;
use super::failure::Failure;
use super::text::table;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Add a standalone release of code-server, in place of that for the same architecture
    Add {
        /// The archive, such as code-server-VERSION-linux-amd64.tar.gz: a file, or an address that the server fetches
        #[arg(value_name = "FILE|URL")]
        source: String,
        /// The archive's SHA-256 checksum; required for an address
        #[arg(long, value_name = "CHECKSUM")]
        sha256: Option<String>,
    },
    /// List the releases
    #[command(visible_alias = "ls")]
    List,
    /// Remove the editor from all spaces; its settings stay in them
    #[command(visible_alias = "rm")]
    Remove,
}

/// Runs a subcommand.
pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    let client = context.client()?;
    let response: ApiResponse<Editor> = match command {
        Command::Add { source, sha256 } if source.contains("://") => {
            let missing = "an address needs its checksum: add --sha256 with the value on the page of the release";
            let mut request = FetchEditor::default();
            (request.url, request.sha256) =
                (source, sha256.ok_or_else(|| Failure::usage(missing))?);
            client.transfer(&routes::FETCH_EDITOR.at([]), &[], Body::Json(&request)).await?
        }
        Command::Add { source, sha256 } => {
            // A server that refuses an upload may close the connection before its reason has arrived.
            client.get::<Editor>(&routes::GET_EDITOR.at([])).await?;
            let query = Vec::from_iter(sha256.as_deref().map(|sum| ("sha256", sum)));
            client
                .transfer(
                    &routes::UPLOAD_EDITOR.at([]),
                    &query,
                    Body::<()>::Archive(read(Path::new(&source))?),
                )
                .await?
        }
        Command::List => client.get(&routes::GET_EDITOR.at([])).await?,
        Command::Remove => client.send(&routes::REMOVE_EDITOR.at([]), EMPTY).await?,
    };
    context.output.show(&response.raw, |colour| {
        if response.value.releases.is_empty() {
            return "Spaces have no editor in the browser; add one with `knot editor add FILE`\n"
                .to_owned();
        }
        let rows = response.value.releases.into_iter().map(|release| {
            let state = if release.is_here { "ready" } else { "not on this server yet" };
            [
                release.architecture.into(),
                release.version.into(),
                state.into(),
                release.sha256.into(),
            ]
        });
        table(["ARCHITECTURE", "VERSION", "STATE", "SHA-256"], rows.collect(), colour)
    })
}

fn read(file: &Path) -> Result<Vec<u8>, Failure> {
    let failed = |why: String| Failure::local(format!("cannot read {}: {why}", file.display()));
    if fs::metadata(file).is_ok_and(|found| found.len() > MAX_EDITOR_SIZE) {
        return Err(failed("it is too large: expected at most 512 MiB".to_owned()));
    }
    fs::read(file).map_err(|error| failed(super::client::cause(&error)))
}
