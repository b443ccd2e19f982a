//! A space as every page shows it: its state, and what the user can do with it now.

use std::{ops::Deref, sync::Arc};

use knot_api::{Desired, Observed, Space, size};
use knot_server_http::html::advice::with_controls;
use knot_server_views::status::{Status, effective_state};

use super::SshTarget;

/// The API's view of a space, and what pages show in addition.
#[derive(Clone, Debug, Default)]
pub struct SpaceRow {
    /// The space in the API's form.
    pub view: Arc<Space>,
    /// The user's rights to the space.
    pub may: SpaceRights,
    /// The zone of its home; may be empty.
    pub zone: String,
    /// When it was last used, in RFC 3339 format.
    pub used: String,
    /// What it uses now; `None` without an agent.
    pub load: Option<Load>,
    /// Where SSH clients connect to; `None` if the user cannot use SSH with it.
    pub ssh: Option<SshTarget>,
    /// Whether visitors can open one of its ports without signing in.
    pub has_public_port: bool,
}

impl Deref for SpaceRow {
    type Target = Space;

    fn deref(&self) -> &Space {
        &self.view
    }
}

/// Returns whether a message starts with a key such as `postCreateCommand`, which must keep its case.
pub(crate) fn starts_with_key(message: &str) -> bool {
    message.chars().take_while(char::is_ascii_alphabetic).any(|one| one.is_ascii_uppercase())
}

impl SpaceRow {
    pub(super) fn status(&self) -> Status {
        Status::of_view(self)
    }

    /// Returns what explains the state, in a few words; may be empty.
    pub(super) fn why(&self) -> String {
        if !self.home_reachable {
            return format!("{} is offline", self.home);
        }
        let failure = || self.cause.clone();
        let copy = || Some(format!("has another copy on {}", self.other_copies.first()?.server));
        let why = self.notice().or_else(failure).or_else(copy);
        let why = why.as_deref().unwrap_or_else(|| self.pending());
        // The name of the state precedes this text.
        let is_stopped = effective_state(self) == Observed::Stopped;
        with_controls(why.strip_prefix("stopped ").filter(|_| is_stopped).unwrap_or(why))
    }

    /// Returns what users should know about the space, other than a failure.
    pub(super) fn notice(&self) -> Option<String> {
        let setback = self.setback.as_deref().filter(|why| !self.shows_cause(why));
        let parts = Vec::from_iter(self.cause.as_deref().into_iter().chain(setback));
        let cause = (!parts.is_empty() && !self.has_failed()).then(|| parts.join("; "));
        let unhealthy = self.health.as_ref().filter(|health| !health.healthy && !self.has_failed());
        match (&self.moving_to, cause) {
            (Some(server), Some(cause)) => Some(format!("moving to {server}: {cause}")),
            (Some(server), None) => Some(format!("moving to {server}")),
            (None, cause) => cause.or_else(|| Some(unhealthy?.text())),
        }
    }

    /// Returns the request that the home has not begun to carry out; may be empty.
    pub(super) fn pending(&self) -> &'static str {
        use Observed::{Created, Provisioning, Running, Starting, Stopped};
        match (self.desired, effective_state(self)) {
            (Desired::Running, Created | Stopped) => "start requested",
            (Desired::Stopped, Provisioning | Starting | Running) => "stop requested",
            _ => "",
        }
    }

    /// Returns whether the notice or the failure at the top of the space's page has this text.
    pub(super) fn shows_cause(&self, text: &str) -> bool {
        self.cause.as_ref().is_some_and(|cause| cause.contains(text))
    }

    /// Returns the reason for a rebuild, if one is available.
    pub(super) fn rebuild_reason(&self) -> Option<&'static str> {
        let has_changed =
            self.repository.as_ref().is_some_and(|repository| repository.rebuild_available);
        let reason = if has_changed {
            "The configuration in the checkout has changed"
        } else {
            "Its image has a newer version"
        };
        self.rebuild_available().then_some(reason)
    }

    /// Returns the systems that the next start resets, in words.
    pub(super) fn resets(&self) -> Option<String> {
        Some(self.system.as_ref()?.resets.join(" and ")).filter(|resets| !resets.is_empty())
    }

    /// Returns what the user can do now, as the names in `data-needs`.
    pub(crate) fn offers(&self) -> Vec<&'static str> {
        let stop = self.may.run && self.desired == Desired::Running;
        let all = [
            ("start", self.offers_start()),
            ("stop", stop),
            ("restart", stop),
            ("rebuild", self.may.run && (self.repository.is_some() || self.system.is_some())),
            ("update", stop && self.update_available),
            ("share", self.may.share),
            ("move", self.may.relocate),
            ("delete", self.may.delete),
        ];
        let offered = |(name, offered): (_, bool)| (offered && !self.is_deleted()).then_some(name);
        all.into_iter().filter_map(offered).collect()
    }

    /// Whether the main button starts the space. If not, it opens a terminal.
    pub(super) fn offers_start(&self) -> bool {
        let is_off = self.desired == Desired::Stopped || self.has_failed();
        self.may.run && is_off && !self.is_deleted()
    }

    /// Whether the user can open terminals while the space runs.
    pub(super) fn allows_terminal(&self) -> bool {
        self.may.enter && self.disabled_features.iter().all(|feature| feature != "terminal")
    }

    /// Whether the user can open a terminal now.
    pub(crate) fn has_terminal(&self) -> bool {
        self.allows_terminal() && self.can_be_entered()
    }

    /// Whether terminals and SSH work now.
    pub(super) fn can_be_entered(&self) -> bool {
        self.enterable || self.is_running()
    }

    pub(super) fn is_running(&self) -> bool {
        effective_state(self) == Observed::Running
    }

    pub(super) fn has_failed(&self) -> bool {
        self.observed == Observed::Failed
    }

    /// Whether the space has no checkout, because its clone has failed.
    pub(super) fn has_failed_clone(&self) -> bool {
        let mut steps = self.setup.iter().flat_map(|setup| &setup.steps);
        self.repository.as_ref().is_some_and(|repository| repository.commit.is_none())
            && steps.any(|step| step.name == "clone" && step.failed)
    }

    fn is_deleted(&self) -> bool {
        matches!(self.observed, Observed::Deleting | Observed::Gone)
    }
}

/// A user's rights to a space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpaceRights {
    /// Open terminals.
    pub enter: bool,
    /// Start, stop and restart it.
    pub run: bool,
    /// Change its settings.
    pub edit: bool,
    /// Share it.
    pub share: bool,
    /// Move or recover it.
    pub relocate: bool,
    /// Delete it.
    pub delete: bool,
}

/// The current resource usage of a space.
#[derive(Clone, Copy, Debug, Default)]
pub struct Load {
    /// CPU, in thousandths of a core.
    pub cpu: Gauge,
    /// Memory, in bytes.
    pub memory: Gauge,
    /// The size of its files in bytes, if it is known.
    pub disk: Option<u64>,
}

/// The usage of a resource.
#[derive(Clone, Copy, Debug, Default)]
pub struct Gauge {
    /// How much is in use.
    pub used: u64,
    /// The limit, if there is one.
    pub limit: Option<u64>,
}

impl Gauge {
    /// Returns the used part of the limit, or of `unlimited` if there is none.
    pub(super) fn percent_of(&self, unlimited: u64) -> u64 {
        let percent = self.used.saturating_mul(100).checked_div(self.limit.unwrap_or(unlimited));
        percent.unwrap_or(100).min(100)
    }

    pub(super) fn in_cores(&self) -> String {
        self.text(|millis| format!("{}.{}", millis / 1000, millis % 1000 / 100)) + " cores"
    }

    pub(super) fn in_bytes(&self) -> String {
        self.text(size)
    }

    fn text(&self, show: fn(u64) -> String) -> String {
        let limit = self.limit.map(|limit| format!(" of {}", show(limit)));
        show(self.used) + &limit.unwrap_or_default()
    }
}

/// Returns whether the owner of a space must be warned of its deadline.
pub(crate) fn is_near(deadline: &knot_api::Deadline) -> bool {
    deadline.warn_from.parse().is_ok_and(|from: jiff::Timestamp| from <= jiff::Timestamp::now())
}
