//! Variables that are not set and have no default. They become empty, so users must learn of them.
//!
//! Those of a user's own machine, such as `HOME`, are listed as left out, and never as secrets.

use std::{cell::RefCell, collections::BTreeSet};

use crate::report::quote;

/// Maximum number of names in a list.
const MAX_NAMES: usize = 128;

/// The variables with which a system describes the machine and the session of a user.
const OF_MACHINE: &str = "HOME USERPROFILE HOMEDRIVE HOMEPATH APPDATA LOCALAPPDATA USER USERNAME \
    LOGNAME PATH PWD SHELL TMPDIR TEMP DISPLAY WAYLAND_DISPLAY XAUTHORITY PULSE_SERVER SSH_AUTH_SOCK";

/// The names that expansions have missed so far.
#[derive(Debug, Default)]
pub(crate) struct Unset(RefCell<BTreeSet<String>>);

impl Unset {
    pub(crate) fn note(&self, name: &str) {
        let mut names = self.0.borrow_mut();
        if !name.is_empty() && names.len() < MAX_NAMES {
            names.insert(quote(name));
        }
    }

    /// Returns the names, and forgets them.
    pub(crate) fn take(&self) -> BTreeSet<String> {
        self.0.take()
    }
}

/// Returns whether a variable describes the user's machine. A secret of that name would do harm, and
/// a path with it is never in the checkout.
pub(crate) fn is_of_machine(name: &str) -> bool {
    name.starts_with("XDG_") || OF_MACHINE.split(' ').any(|listed| listed == name)
}
