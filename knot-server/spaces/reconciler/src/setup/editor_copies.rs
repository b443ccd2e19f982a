//! Brings the editor in the browser to this server, and from there to its engines.

use std::{sync::Arc, time::Duration};

use knot_core::{
    model::{Editor, EditorRelease, Space},
    replica::Changed,
    schema::Entity as _,
    wire::{MAX_UNAUTHENTICATED_FRAME, write_frame},
};
use serde::Serialize;
use tokio::time::{sleep, timeout};

use crate::context::Context;

/// Minimum time between two rounds. Records of spaces change often.
const PAUSE: Duration = Duration::from_secs(1);
/// The time until the next round after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Maximum time between two rounds.
const INTERVAL: Duration = Duration::from_secs(600);

/// The variant of the queries between servers that this module sends.
#[derive(Serialize)]
enum PeerQuery<'a> {
    Editor { checksum: &'a str },
}

/// Keeps the archives and the engines' copies current, until the server stops.
pub(crate) async fn spread(context: Arc<Context>) {
    let rounds = async {
        loop {
            let mut of_editor = context.replica.watch(&[Editor::KIND]);
            let editor = context.replica.get(Editor::id()).as_deref().cloned().unwrap_or_default();
            // An engine gets the editor with its first space.
            let (replica, has_editor) = (context.replica.clone(), !editor.releases.is_empty());
            let mut of_spaces = replica.watch_where(move |changed| {
                has_editor && matches!(changed, Changed::Record(doc) if doc.kind == Space::KIND)
            });
            context
                .editors
                .keep_only(&Vec::from_iter(editor.all().map(|(_, one)| one.checksum)))
                .await;
            let mut has_failed = false;
            for (architecture, release) in editor.all() {
                if let Err(why) = provide(&context, architecture, &release).await {
                    tracing::warn!(
                        version = release.version,
                        architecture,
                        why,
                        "providing the editor failed"
                    );
                    has_failed = true;
                }
            }
            let of_spaces = async {
                if has_failed {
                    return sleep(RETRY_DELAY).await;
                }
                // The watch keeps a change that comes during the pause. A later one need not wait.
                sleep(PAUSE).await;
                timeout(INTERVAL, of_spaces.next()).await.ok();
            };
            tokio::select! {
                _ = of_editor.next() => {}
                () = of_spaces => {}
            }
        }
    };
    context.stop.run_until_cancelled(rounds).await;
}

async fn provide(
    context: &Context,
    architecture: &str,
    release: &EditorRelease,
) -> Result<(), String> {
    let EditorRelease { checksum, .. } = release;
    if !context.editors.has(checksum) {
        fetch(context, release).await?;
    }
    let path = context.editors.path(checksum);
    for (_, driver) in Vec::from_iter(context.engines.drivers()) {
        driver
            .share_editor(architecture, checksum, &path)
            .await
            .map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Gets an archive from the first server that has it, or else from its address.
async fn fetch(
    context: &Context,
    EditorRelease { checksum, url, .. }: &EditorRelease,
) -> Result<(), String> {
    for peer in context.net.links().linked() {
        let Ok((mut send, receive)) = context.net.open_app_stream(peer).await else { continue };
        let asked =
            write_frame(&mut send, &PeerQuery::Editor { checksum }, MAX_UNAUTHENTICATED_FRAME)
                .await;
        // A server without the archive sends nothing.
        if asked.is_ok() && context.editors.store(receive, Some(checksum)).await.is_ok() {
            return Ok(());
        }
    }
    if url.is_empty() {
        return Err("no server that this one reaches has its archive: run `knot editor add` again"
            .to_owned());
    }
    context.editors.download(url, checksum).await.map(drop).map_err(|error| error.to_string())
}
