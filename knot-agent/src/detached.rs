//! Leaves a process of this program behind in a service.

use std::{
    env, io,
    os::{fd::OwnedFd, unix::process::CommandExt as _},
    process::{Command, Stdio},
};

/// Starts this program again, so that it outlasts the engine's command. Its stdin is the socket.
pub(crate) fn detach(arguments: &[&str], socket: OwnedFd) -> io::Result<()> {
    let mut command = Command::new(env::current_exe()?);
    command.args(arguments).env_clear().current_dir("/").process_group(0);
    command.stdin(socket).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().map(drop)
}
