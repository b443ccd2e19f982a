//! `knot editor`: manages the editor that all spaces get in the browser.

use std::{fs, path::Path, time::Duration};

use clap::Subcommand;
use knot_api::{Editor, FetchEditor, KnownEditor, MAX_EDITOR_SIZE, routes, size};

use super::client::{ApiResponse, Body, Client, EMPTY};
use super::context::Context;
use super::failure::Failure;
use super::progress::Progress;
use super::text::table;

/// How often to ask how far a download is.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Add a standalone release of code-server, in place of that for the same architecture
    Add {
        /// The archive, such as code-server-VERSION-linux-amd64.tar.gz: a file, or an address that the server fetches [default: the address of the release that knot knows]
        #[arg(value_name = "FILE|URL")]
        source: Option<String>,
        /// The archive's SHA-256 checksum [default: for an address, that of the release that knot knows]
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
        Command::Add { source: Some(source), sha256 } if !source.contains("://") => {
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
        Command::Add { source, sha256 } => fetch(context, &client, source, sha256).await?,
        Command::List => client.get(&routes::GET_EDITOR.at([])).await?,
        Command::Remove => client.send(&routes::REMOVE_EDITOR.at([]), EMPTY).await?,
    };
    context.output.show(&response.raw, |colour| {
        if response.value.releases.is_empty() {
            return "Spaces have no editor in the browser; add one with `knot editor add`\n"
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

/// Lets the server download an archive, and shows how much has arrived.
async fn fetch(
    context: &Context,
    client: &Client,
    url: Option<String>,
    sha256: Option<String>,
) -> Result<ApiResponse<Editor>, Failure> {
    let (get, add) = (routes::GET_EDITOR.at([]), routes::FETCH_EDITOR.at([]));
    let request = complete(url, sha256, client.get::<Editor>(&get).await?.value.known)?;
    let progress = Progress::new("editor", context.shows_progress());
    progress.report("downloading");
    let watch = async {
        loop {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            let editor = client.get::<Editor>(&get).await;
            if let Ok(bytes @ 1..) = editor.map(|editor| editor.value.arriving_bytes) {
                progress.report(&format!("{} downloaded", size(bytes)));
            }
        }
    };
    tokio::select! {
        added = client.transfer(&add, &[], Body::Json(&request)) => added,
        never = watch => never,
    }
}

/// Takes what the user has left out from the known release. So a mirror must serve exactly that release.
fn complete(
    url: Option<String>,
    sha256: Option<String>,
    known: Option<KnownEditor>,
) -> Result<FetchEditor, Failure> {
    let (known_url, known_sha256) = known.map(|known| (known.url, known.sha256)).unzip();
    let no_address =
        "this server knows no release of the editor: name a file, or an address with --sha256";
    let no_checksum =
        "an address needs its checksum: add --sha256 with the value on the page of the release";
    let request = FetchEditor {
        url: url.or(known_url).ok_or_else(|| Failure::usage(no_address))?,
        sha256: sha256.or(known_sha256).ok_or_else(|| Failure::usage(no_checksum))?,
    };
    Ok(request)
}

fn read(file: &Path) -> Result<Vec<u8>, Failure> {
    let failed = |why: String| Failure::local(format!("cannot read {}: {why}", file.display()));
    if fs::metadata(file).is_ok_and(|found| found.len() > MAX_EDITOR_SIZE) {
        return Err(failed("it is too large: expected at most 512 MiB".to_owned()));
    }
    fs::read(file).map_err(|error| failed(super::client::cause(&error)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_known_release_supplies_only_what_is_missing() {
        let known = KnownEditor::of("x86_64").unwrap();
        let (mirror, sum) = ("https://mirror.example/editor.tar.gz", "ab12");
        for (url, sha256, expected) in [
            (None, None, (known.url.as_str(), known.sha256.as_str())),
            (Some(mirror), None, (mirror, known.sha256.as_str())),
            (Some(mirror), Some(sum), (mirror, sum)),
        ] {
            let with = |known| complete(url.map(str::to_owned), sha256.map(str::to_owned), known);
            let request = with(Some(known.clone())).unwrap();
            assert_eq!((request.url.as_str(), request.sha256.as_str()), expected);
            assert_eq!(with(None).is_ok(), sha256.is_some());
        }
    }
}
