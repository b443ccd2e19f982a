//! Runs the commands of the small `knot` in a space, which this program hides in `PATH`.

use std::{env, os::unix::process::CommandExt as _, path::Path, process::Command};

/// Replaces this process with `knot-space` if only that has the command. Returns in all other cases.
pub(crate) fn hand_over() {
    let Some(socket) = env::var_os("KNOT_SOCKET") else { return };
    let words = Vec::from_iter(env::args_os().skip(1));
    let names = Vec::from_iter(words.iter().map(|word| word.to_str()));
    // With further words, `ports` is this program's `port`.
    if matches!(names.as_slice(), [Some("status" | "postpone"), ..] | [Some("ports")]) {
        // Without that program, the usual error follows.
        drop(Command::new(Path::new(&socket).with_file_name("knot-space")).args(&words).exec());
    }
}
