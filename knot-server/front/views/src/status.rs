//! States of spaces, servers and volumes, as pages show them: with a colour, an icon and a word.

use knot_api::{Observed, Space};
use knot_server_monitoring::health::{Disk, Fault, ServerOverview};

/// A state for users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// The value of `data-status`, from which the style sheet takes the colour.
    pub tone: &'static str,
    /// The name of its icon.
    pub icon: &'static str,
    /// The word for it.
    pub label: &'static str,
}

impl Status {
    const fn new(tone: &'static str, icon: &'static str, label: &'static str) -> Self {
        Self { tone, icon, label }
    }

    /// The user may not sign in.
    pub const DISABLED: Self = Self::new("warning", "ban", "Disabled");
    /// The user has not chosen a password yet.
    pub const INVITED: Self = Self::new("info", "link", "Invited");
    /// The user has not chosen a password since an admin's reset.
    pub const RESET: Self = Self::new("info", "link", "Password reset");

    /// The user's spaces use more than a limit allows.
    pub const OVER_LIMIT: Self = Self::new("warning", "warning", "Over limit");

    /// The space runs, but not as its repository or its template describes.
    const SETUP_FAILED: Self = Self::new("failed", "warning", "Set-up failed");

    /// Returns the status for a space, which does not look healthy after a failed set-up.
    pub fn of_view(space: &Space) -> Self {
        match effective_state(space) {
            Observed::Running if space.has_failed_setup() => Self::SETUP_FAILED,
            state => Self::of_space(state),
        }
    }

    /// Returns the status for the state of a space.
    pub fn of_space(observed: Observed) -> Self {
        match observed {
            Observed::Created => Self::new("stopped", "stopped", "Never started"),
            Observed::Provisioning => Self::new("starting", "starting", "Preparing"),
            Observed::Starting => Self::new("starting", "starting", "Starting"),
            Observed::Running => Self::new("running", "running", "Running"),
            Observed::Stopping => Self::new("stopping", "starting", "Stopping"),
            Observed::Stopped => Self::new("stopped", "stopped", "Stopped"),
            Observed::Failed => Self::new("failed", "failed", "Failed"),
            Observed::Deleting => Self::new("stopping", "starting", "Deleting"),
            Observed::Gone => Self::new("stopped", "stopped", "Deleted"),
            Observed::Unknown => Self::new("warning", "warning", "Unknown"),
            Observed::Unreachable => Self::new("unreachable", "unreachable", "Unreachable"),
        }
    }

    /// Returns the status for a server.
    pub fn of_server(server: &ServerOverview) -> Self {
        match server.fault() {
            _ if !server.is_online() && server.drained => {
                Self::new("stopped", "stopped", "Drained")
            }
            _ if !server.is_online() => Self::new("offline", "unreachable", "Offline"),
            Some(Fault::Draining) => Self::new("stopping", "starting", "Draining"),
            Some(Fault::Rebuilding) => Self::new("starting", "starting", "Rebuilding"),
            Some(Fault::DiskFull) => Self::new("failed", "failed", "Disk full"),
            Some(Fault::StoreFailing) => Self::new("failed", "failed", "Database failing"),
            Some(_) => Self::new("warning", "warning", "Not ready"),
            None if server.disk().is_some_and(Disk::is_nearly_full) => {
                Self::new("warning", "warning", "Disk nearly full")
            }
            None => Self::new("online", "running", "Online"),
        }
    }

    /// Returns the status for a volume, whose states are those of [`knot_api::Volume`].
    pub fn of_volume(state: &str) -> Self {
        match state {
            "present" => Self::new("ok", "ok", "Ready"),
            "missing" => Self::new("failed", "failed", "Missing"),
            "archived" => Self::new("warning", "backup", "Archived"),
            "removed" => Self::new("stopped", "stopped", "Removed"),
            _ => Self::new("stopped", "stopped", "Not created yet"),
        }
    }

    /// Whether the state passes by itself; the icon then turns.
    pub fn passes(&self) -> bool {
        self.icon == "starting"
    }
}

/// Returns the state that matters to users. A space still works without its home if its agent is
/// connected to another server.
pub fn effective_state(space: &Space) -> Observed {
    match space.observed {
        Observed::Unreachable if space.route.is_some() => Observed::Running,
        observed => observed,
    }
}

/// Returns the word for the state of a space.
pub fn state_label(space: &Space) -> &'static str {
    Status::of_view(space).label
}
