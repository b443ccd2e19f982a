//! The shell that `knot-server dev --shell` opens in a space, with the `knot` command as users run it.

use std::{io, process::Stdio};

use super::{Up, knot::Knot};

/// Name of the space, and of the template that `init` creates for it.
const NAME: &str = "shell";

/// Creates the space if it does not exist, and opens a terminal in it until the shell ends.
pub(super) async fn open(up: &Up) -> io::Result<()> {
    let knot = Knot::of(up)?;
    let mut show = knot.command(&["space", "show", NAME]);
    if !show.stdout(Stdio::null()).stderr(Stdio::null()).status().await?.success() {
        knot.command(&["space", "create", NAME, "--template", NAME, "--start"]).status().await?;
    }
    knot.command(&["space", "terminal", NAME]).status().await.map(drop)
}
