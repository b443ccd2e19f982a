//! Deprecated environment variables of spaces: those of release `0fe145f`.

use std::ffi::OsStr;

use crate::program::Environment;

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
