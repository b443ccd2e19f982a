//! What earlier releases had: deprecated environment variables of spaces, and marker traits.

use std::{
    ffi::OsStr,
    panic::{RefUnwindSafe, UnwindSafe},
};

use crate::{program::Environment, pty::Pty};

/// Each old name, with the variable whose value it repeats.
const VARIABLES: [(&str, &str); 2] =
    [("KNOT_LOG", "KNOT_LOG_ADDRESS"), ("KNOT_RUN", "KNOT_INSTANCE")];

/// Adds the deprecated variables to the environment of commands.
pub(crate) fn add_old_variables(environment: &mut Environment) {
    for (old, new) in VARIABLES {
        if let Some(value) = environment.get(OsStr::new(new)).cloned() {
            environment.insert(old.into(), value);
        }
    }
}

// As in release `ff38aad`. A terminal only holds a descriptor, which no panic leaves half changed.
impl UnwindSafe for Pty {}
impl RefUnwindSafe for Pty {}
