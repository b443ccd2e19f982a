//! Waits until this server holds what a client has seen, and decides what happens if it does not.

use std::time::Duration;

use knot_api::BehindReason;
use knot_core::{
    clock::Timestamp,
    id::{Author, Id},
    replica::{Absence, CausalityToken, Committed, EditError, Missing, ParseTokenError, Seen},
    schema::{Edit, Entity},
};
use knot_facts::servers::is_stalled;
use knot_server_monitoring::{activity::notes::is_identified, metrics::METRICS};

use super::{App, Reachability};
use crate::{
    lag::{self, Mark, Tolerance},
    problem::{Code, Problem},
};

/// How long a request waits for changes whose holder is reachable.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// Fetches what a client has seen, as far as it can arrive. Returns the rest.
pub async fn fetch(app: &App, seen: &mut Seen) -> Vec<Missing> {
    if is_stalled(&app.replica, app.replica.me()) {
        // Nothing can arrive, and no holder is at fault.
        return fetch_within(app, seen, Duration::ZERO).await;
    }
    let missing = fetch_within(app, seen, CATCH_UP_TIMEOUT).await;
    let is_slow = missing.iter().any(|one| one.absence == Absence::Slow);
    METRICS.http_slow_holders.add([], u64::from(is_slow));
    missing
}

async fn fetch_within(app: &App, seen: &mut Seen, bound: Duration) -> Vec<Missing> {
    let is_reachable = |server| app.reachability(server) == Reachability::Reachable;
    app.replica.catch_up(seen, is_reachable, bound).await
}

/// Returns an error if the current request has an invalid causality token, or if it would get older
/// data that its client does not accept.
pub fn check() -> Result<(), Problem> {
    let Some(lag) = lag::current() else { return Ok(()) };
    let mut mark = match (lag.tolerance, lag.mark(|_| true)) {
        (Tolerance::Invalid, _) => {
            return Err(Problem::new(Code::MalformedRequest, ParseTokenError.to_string()));
        }
        (Tolerance::Strict, Some(mark)) => mark,
        (Tolerance::Strict | Tolerance::Available, _) => return Ok(()),
    };
    if !is_identified() {
        mark.names.clear();
    }
    let advice = match mark.reason {
        BehindReason::Lost => "continue with the causality token of this response",
        _ => "try again, use another server, or send `prefer: knot-available` to accept older data",
    };
    Err(Problem::behind(format!("changes that you have seen {}: {advice}", mark.whereabouts())))
}

/// Waits until this server holds the version of a document that an edit is based on.
///
/// # Errors
/// The version cannot arrive, or does not arrive in time.
pub async fn require(app: &App, version: &CausalityToken) -> Result<(), Problem> {
    let mut seen = Seen::of(version, Timestamp::now());
    let has_waited = version.entries().any(|(doc, _)| !lag::awaited_heads(doc).is_empty());
    let missing = match has_waited {
        true => fetch_within(app, &mut seen, Duration::ZERO).await,
        false => fetch(app, &mut seen).await,
    };
    let known = lag::current()
        .and_then(|lag| lag.mark(|one| missing.iter().any(|other| other.doc == one.doc)));
    match known.or_else(|| Mark::of(&app.replica, missing.iter())) {
        None => Ok(()),
        Some(mark) => Err(Problem::behind(format!(
            "nothing was saved: your edit is based on changes that {}; try again, or read it again \
             and repeat your edit",
            mark.whereabouts()
        ))),
    }
}

impl App {
    /// Edits a document for the current request. If the client has seen an edit of it that this
    /// server lacks, also writes the values that change nothing here. Otherwise, a
    /// revocation would have no effect on that edit.
    ///
    /// So `edit` must set only the values that the client has asked for.
    pub async fn edit<E, F>(
        &self,
        id: Id<E>,
        author: Author,
        edit: F,
    ) -> Result<Committed<E>, EditError>
    where
        E: Entity + Default,
        F: FnOnce(&mut Edit<'_, E>) -> Result<(), EditError> + Send + 'static,
    {
        self.replica.edit(id, author, forced_if_lagging(id, edit)).await
    }

    /// Like [`App::edit`], but creates the document if it does not exist.
    pub async fn put<E, F>(
        &self,
        id: Id<E>,
        author: Author,
        edit: F,
    ) -> Result<Committed<E>, EditError>
    where
        E: Entity + Default,
        F: FnOnce(&mut Edit<'_, E>) -> Result<(), EditError> + Send + 'static,
    {
        self.replica.put(id, author, forced_if_lagging(id, edit)).await
    }
}

fn forced_if_lagging<E: Entity>(
    id: Id<E>,
    apply: impl FnOnce(&mut Edit<'_, E>) -> Result<(), EditError> + Send + 'static,
) -> impl FnOnce(&mut Edit<'_, E>) -> Result<(), EditError> + Send + 'static {
    let is_lagging = !lag::awaited_heads(id).is_empty();
    move |edit| {
        apply(edit)?;
        if is_lagging {
            edit.force();
        }
        Ok(())
    }
}
