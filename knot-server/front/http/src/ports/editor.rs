//! The editor in the browser. It has the address of port 0, which no template can declare and no user can share.
//!
//! So it has the same passes, and ends with the same rights, as a private port. In the space, it
//! listens on a Unix socket.

use std::time::Duration;

use knot_core::{
    agent::query::{EditorState, Query},
    id::Id,
    model::{Editor, Space},
    replica::Doc,
    wire::{MAX_AGENT_FRAME, read_frame},
};
use knot_server_state::{
    access::{self, Feature, Lookup, lookup::user_name},
    app::{
        App,
        agent_stream::{self, Session},
    },
};
use tokio::io::{AsyncWriteExt as _, BufReader};

/// The number in its address.
pub(super) const PORT: u16 = 0;
/// Maximum number of characters of an agent's message.
const MAX_CAUSE_LEN: usize = 600;
/// How long a request waits for a copy of the archive.
const COPY_PATIENCE: Duration = Duration::from_secs(20);
/// How long that copy may take.
const COPY_LIMIT: Duration = Duration::from_secs(1_800);

/// The editor cannot be reached.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Access(#[from] agent_stream::Error),
    #[error("the editor is being copied into the space, or is starting")]
    Coming,
    #[error("{0}")]
    Failed(String),
}

/// Returns the address of a space's editor, if it has one.
pub async fn url(app: &App, space: &Doc<Space>) -> Option<String> {
    check(app, space).await.ok()?;
    let (name, owner) = (Lookup::new(app).space_name(space), user_name(app, space.owner()));
    app.ports()?.port_url(PORT, space.id(), &name, &owner)
}

/// Returns whether this server offers the editor to spaces that have terminals.
pub fn is_offered(app: &App) -> bool {
    check_server(app).is_ok()
}

fn check_server(app: &App) -> Result<(), String> {
    if app.replica.get(Editor::id()).is_none_or(|editor| editor.releases.is_empty()) {
        return Err(
            "This cluster has no editor. An admin can add it with `knot editor add`.".to_owned()
        );
    } else if app.ports().is_none_or(|ports| ports.domain.is_none()) {
        return Err(
            "The editor needs a host name of its own. An admin can set `ports.domain`.".to_owned()
        );
    }
    Ok(())
}

/// Returns why a space has no editor, if it has none.
pub(super) async fn check(app: &App, space: &Space) -> Result<(), String> {
    check_server(app)?;
    let allowed = access::check_feature(&app.replica, space, Feature::Terminal).await;
    allowed.map_err(|off| format!("The editor includes a terminal, and {off}."))
}

/// Connects to the editor. Its agent starts it, and may ask for its archive first.
pub(super) async fn connect(app: &App, space: Id<Space>) -> Result<Session, Error> {
    match attempt(app, space).await? {
        Some(session) => Ok(session),
        None => attempt(app, space).await?.ok_or(Error::Coming),
    }
}

/// Returns `None` if the agent has asked for the archive, and the copy has ended.
async fn attempt(app: &App, space: Id<Space>) -> Result<Option<Session>, Error> {
    let editor = app.replica.get(Editor::id());
    let releases = editor.iter().flat_map(|editor| editor.all());
    let releases = releases.map(|(architecture, release)| (architecture.clone(), release.checksum));
    let releases = std::collections::BTreeMap::from_iter(releases);
    let mut session =
        agent_stream::open_ready(&*app.reach, space, &Query::Editor(releases.clone()).open())
            .await?;
    match next_state(&mut session).await? {
        EditorState::Connected => Ok(Some(session)),
        EditorState::Wanted(checksum) if releases.values().any(|known| *known == checksum) => {
            let path =
                app.editors.get().map(|archives| archives.path(&checksum)).unwrap_or_default();
            let archive = tokio::fs::File::open(path).await.map_err(|_| {
                Error::Failed(format!(
                    "{} does not have the editor yet: try again, or use another server",
                    app.name
                ))
            })?;
            // The copy continues if the browser gives up.
            let copy = app.sessions.spawn(send(archive, session, app.clone()));
            let copied = tokio::time::timeout(COPY_PATIENCE, copy).await.ok().and_then(Result::ok);
            copied.unwrap_or(Err(Error::Coming)).map(|()| None)
        }
        _ => Err(Error::Coming),
    }
}

/// Sends the archive, and waits until the agent has unpacked it.
async fn send(archive: tokio::fs::File, mut session: Session, app: App) -> Result<(), Error> {
    let sent = async {
        // If the agent has stopped reading, its state says why.
        let mut archive = BufReader::with_capacity(256 << 10, archive);
        tokio::io::copy_buf(&mut archive, &mut session.writer).await.ok();
        session.writer.shutdown().await.ok();
        next_state(&mut session).await.map(drop)
    };
    let sent = app.drain.run_until_cancelled(tokio::time::timeout(COPY_LIMIT, sent)).await;
    sent.and_then(Result::ok).unwrap_or(Err(Error::Coming))
}

async fn next_state(session: &mut Session) -> Result<EditorState, Error> {
    let read =
        session.lost.run_until_cancelled(read_frame(&mut session.reader, MAX_AGENT_FRAME)).await;
    match read.and_then(Result::ok).flatten() {
        Some(EditorState::Failed(why)) => {
            Err(Error::Failed(knot_core::agent::workspace::line(&why, MAX_CAUSE_LEN)))
        }
        state => state.ok_or(Error::Coming),
    }
}
