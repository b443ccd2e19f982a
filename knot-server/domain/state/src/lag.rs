//! The lag of a request: the changes that its client has seen, and that this server could not get.
//!
//! `http::causality` finds it before a handler runs. Code whose result such changes could make
//! misleading asks here. In tasks that handle no request, there is no lag.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use knot_api::BehindReason;
use knot_core::{
    id::{ChangeHash, DocId, Id, Kind},
    model::{self, Server},
    replica::{Absence, Missing, Replica, Sight},
    schema::Entity as _,
};
use knot_facts::servers::is_stalled;
use uuid::Uuid;

tokio::task_local! {
    static LAG: Arc<Lag>;
}

/// The changes that this server lacks for one request.
#[derive(Debug)]
pub struct Lag {
    /// The replica that lacks them.
    pub replica: Replica,
    /// The changes.
    pub missing: Vec<Missing>,
    /// Whether the request may be handled without them.
    pub tolerance: Tolerance,
    /// Whether the response is a page that shows the [`banner`].
    pub has_banner: AtomicBool,
}

/// Whether a request may be handled although changes are missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tolerance {
    /// No: the client relies on never getting older data.
    Strict,
    /// Yes: the client prefers an answer.
    Available,
    /// Not at all: its causality token is invalid.
    Invalid,
}

/// Where missing changes are, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mark {
    /// Why this server does not have them.
    pub reason: BehindReason,
    /// The names of the holders. Only signed-in users may learn them.
    pub names: Vec<String>,
    /// The URLs of the holders that are still members.
    pub urls: Vec<String>,
}

impl Mark {
    /// Returns the mark for the gravest of some missing changes, if there are any.
    pub(crate) fn of<'a>(
        replica: &Replica,
        missing: impl Iterator<Item = &'a Missing> + Clone,
    ) -> Option<Self> {
        let gravest = missing.clone().map(|one| one.absence).max()?;
        let holders = missing.filter(|one| one.absence == gravest).flat_map(|one| &one.holders);
        let mut holders: Vec<_> = holders.collect();
        holders.sort_unstable();
        holders.dedup();
        holders.truncate(MAX_HOLDERS);
        let names = holders.iter().filter_map(|server| replica.name_of(server.document()));
        let members = holders.iter().filter_map(|one| replica.get(Id::<Server>::from_uuid(one.0)));
        let reason = match gravest {
            Absence::Slow if is_stalled(replica, replica.me()) => BehindReason::Stalled,
            Absence::Slow => BehindReason::Slow,
            Absence::Unreachable => BehindReason::Unreachable,
            Absence::Lost => BehindReason::Lost,
        };
        let urls = members.map(|server| server.http.clone()).collect();
        Some(Self { reason, names: names.collect(), urls })
    }

    /// Returns where the changes are, to follow the words "changes that you have seen".
    pub(crate) fn whereabouts(&self) -> String {
        self.reason.whereabouts(&self.names())
    }

    fn names(&self) -> Vec<&str> {
        self.names.iter().map(String::as_str).collect()
    }
}

/// Maximum number of holders in a mark.
const MAX_HOLDERS: usize = 4;

impl Lag {
    /// Runs a future that handles the request.
    pub async fn scope<T>(self: &Arc<Self>, work: impl Future<Output = T>) -> T {
        LAG.scope(Arc::clone(self), work).await
    }

    /// Returns the mark for the missing changes that `wanted` selects.
    pub fn mark(&self, wanted: impl Fn(&Missing) -> bool) -> Option<Mark> {
        Mark::of(&self.replica, self.missing.iter().filter(|one| wanted(one)))
    }

    /// Returns the mark for the client's own changes.
    pub fn own_mark(&self) -> Option<Mark> {
        self.mark(|one| one.sight == Sight::Written)
    }
}

/// Returns the lag of the current request.
pub(crate) fn current() -> Option<Arc<Lag>> {
    LAG.try_with(Arc::clone).ok()
}

/// Returns the heads of a document that the client has seen, and that may still arrive here.
pub fn awaited_heads(doc: impl Into<DocId>) -> Vec<ChangeHash> {
    let (doc, Some(lag)) = (doc.into(), current()) else { return Vec::new() };
    let edits = lag.missing.iter().filter(|one| one.doc == doc && is_awaited_edit(one));
    edits.flat_map(|one| one.heads.iter().copied()).collect()
}

/// Returns the mark for missing changes after which a name or id could refer to another resource.
/// `what` is the type of the resource, as messages name it.
pub(crate) fn affecting(what: &str, key: &str) -> Option<Mark> {
    let (kinds, id) = (kinds_of(what), Uuid::parse_str(key).ok());
    current()?.mark(|one| {
        kinds.contains(&one.doc.kind)
            && is_awaited_edit(one)
            && id.is_none_or(|id| id == one.doc.uuid)
    })
}

/// Returns whether a missing change may still arrive, and is not a deletion.
fn is_awaited_edit(missing: &Missing) -> bool {
    missing.absence != Absence::Lost && missing.heads != [ChangeHash::TOMBSTONE]
}

/// Returns the kinds of the documents that decide whether a resource exists.
fn kinds_of(what: &str) -> &'static [Kind] {
    match what {
        "space" => &[model::Space::KIND],
        "template" | "revision" => &[model::Template::KIND],
        "user" | "passkey" => &[model::User::KIND],
        "key" => &[model::User::KIND, model::Authority::KIND],
        "API token" => &[model::Token::KIND],
        "volume" => &[model::Volume::KIND],
        "variable" => &[model::Variable::KIND],
        "secret" => &[model::Secret::KIND],
        "group" => &[model::Group::KIND],
        "role" => &[model::Role::KIND],
        "server" | "invitation" => &[Server::KIND],
        "identity provider" | "token" => &[model::Provider::KIND],
        "channel" => &[model::Notifications::KIND],
        "element of the host policy" => &[model::HostPolicy::KIND],
        _ => &[],
    }
}

/// The notice on a page whose server lacks the user's own changes.
#[derive(Clone, Debug, Default)]
pub struct Banner {
    /// The notice; empty for none.
    pub text: String,
    /// Whether the changes are lost. No later response repeats that, so the page must keep it.
    pub is_final: bool,
}

/// Returns the banner for the page that is being rendered.
pub fn banner() -> Banner {
    let Some(lag) = current() else { return Banner::default() };
    lag.has_banner.store(true, Relaxed);
    lag.own_mark().map_or_else(Banner::default, |mark| Banner {
        text: mark.reason.notice(&mark.names()),
        is_final: mark.reason == BehindReason::Lost,
    })
}
