//! The page of spaces, and its rows.
//!
//! When a space changes, `web/static/row.js` updates its row from the API's `Space`. What a row
//! shows is decided only here and in that file's `fill`: keep the two consistent.

use std::fmt;

use askama::Template;

use super::{Chrome, status::Status};
use knot_api::{Desired, Health, Observed, Offer};

/// `/`: the spaces that the user may see.
#[derive(Template)]
#[template(path = "spaces.html")]
pub struct SpacesPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The spaces, sorted by name, without deleted ones.
    pub spaces: Vec<SpaceRow>,
    /// Whether there is a template for new spaces.
    pub any_template: bool,
    /// The spaces that other users want to give to the user.
    pub offers: Vec<Offer>,
    /// The user's id.
    pub user_id: String,
    /// The user's rights to other users' spaces in the list.
    pub may_with_others: SpaceRights,
}

impl SpacesPage {
    /// Returns an empty row, which the script copies for each new space.
    fn blank(&self) -> SpaceRow {
        SpaceRow { home_reachable: true, ..SpaceRow::default() }
    }

    /// Returns what the script shows for each state.
    fn statuses(&self) -> Vec<(String, Status)> {
        Status::all_of_spaces().collect()
    }
}

/// A space in the list, with the fields of the API's `Space` that a row shows.
#[derive(Clone, Debug, Default)]
pub struct SpaceRow {
    /// The space's id.
    pub id: String,
    /// The space's name.
    pub name: String,
    /// Name of the owner.
    pub owner: String,
    /// Name of the template.
    pub template: String,
    /// Id of the template.
    pub template_id: String,
    /// Whether the template disables terminals.
    pub without_terminal: bool,
    /// The desired state.
    pub desired: Desired,
    /// The state that the home last observed.
    pub observed: Observed,
    /// Result of the health check; `None` without a health check.
    pub health: Option<Health>,
    /// The user's rights to the space.
    pub may: SpaceRights,
    /// Why the space failed or waits.
    pub cause: Option<String>,
    /// Time of the last state change, in RFC 3339 format.
    pub since: Option<String>,
    /// Name of the home server.
    pub home: String,
    /// Whether this server can reach the home.
    pub home_reachable: bool,
    /// Whether the space runs an older revision of its template.
    pub update_available: bool,
    /// The space's description.
    pub description: String,
    /// Note for the users of the space.
    pub note: String,
    /// Names of the users that the space is shared with.
    pub shares: Vec<String>,
    /// Name of the server that the space is moving to.
    pub moving_to: Option<String>,
    /// Fields with conflicts.
    pub conflicts: Vec<Conflict>,
}

impl SpaceRow {
    pub(super) fn status(&self) -> Status {
        Status::of_space(self.observed)
    }

    /// Returns what explains the state, in a few words; may be empty.
    pub(super) fn why(&self) -> String {
        if !self.home_reachable {
            return format!("{} is offline", self.home);
        }
        let unhealthy = self.health.as_ref().filter(|health| !health.healthy);
        match (&self.moving_to, &self.cause, unhealthy) {
            (Some(server), Some(cause), _) if !self.has_failed() => {
                format!("moving to {server}: {cause}")
            }
            (Some(server), ..) => format!("moving to {server}"),
            (None, Some(cause), _) => cause.clone(),
            _ if self.start_pending() => "start requested".to_owned(),
            _ if self.stop_pending() => "stop requested".to_owned(),
            (None, None, Some(health)) => health.text(),
            (None, None, None) => String::new(),
        }
    }

    /// Whether the main button starts the space. If not, it opens a terminal.
    pub(super) fn offers_start(&self) -> bool {
        let deleting = matches!(self.observed, Observed::Deleting | Observed::Gone);
        self.may.run && !deleting && (self.desired == Desired::Stopped || self.has_failed())
    }

    pub(super) fn has_failed(&self) -> bool {
        self.observed == Observed::Failed
    }

    /// Returns the `data-status` of a banner with the cause.
    pub(super) fn severity(&self) -> &'static str {
        match (self.has_failed(), self.home_reachable) {
            (true, _) => "failed",
            (false, false) => "offline",
            (false, true) => "warning",
        }
    }

    /// Whether the main button opens a terminal, if the space runs.
    pub(super) fn offers_terminal(&self) -> bool {
        self.may.enter && !self.without_terminal && !self.offers_start()
    }

    pub(super) fn is_running(&self) -> bool {
        self.observed == Observed::Running
    }

    /// Whether a start was requested but has not begun.
    fn start_pending(&self) -> bool {
        self.desired == Desired::Running
            && matches!(self.observed, Observed::Created | Observed::Stopped)
    }

    /// Whether a stop was requested but has not begun.
    fn stop_pending(&self) -> bool {
        self.desired == Desired::Stopped
            && matches!(
                self.observed,
                Observed::Provisioning | Observed::Starting | Observed::Running
            )
    }
}

/// A user's rights to a space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpaceRights {
    /// Open terminals.
    pub enter: bool,
    /// Start, stop and restart it.
    pub run: bool,
    /// Delete it.
    pub delete: bool,
}

/// Writes the rights as the scripts read them: `enter run delete`.
impl fmt::Display for SpaceRights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = [(self.enter, "enter"), (self.run, "run"), (self.delete, "delete")];
        let granted: Vec<_> =
            all.into_iter().filter_map(|(has, name)| has.then_some(name)).collect();
        f.write_str(&granted.join(" "))
    }
}

/// A field with conflicting values.
#[derive(Clone, Debug)]
pub struct Conflict {
    /// The field's name.
    pub field: String,
    /// The values. The first one applies.
    pub values: Vec<ConflictingValue>,
}

/// One of the values of a conflict.
#[derive(Clone, Debug)]
pub struct ConflictingValue {
    /// The value, as text.
    pub value: String,
    /// Name of the author.
    pub author: String,
    /// Time of the edit, in RFC 3339 format, by the clock of the server that accepted it.
    pub time: String,
}
