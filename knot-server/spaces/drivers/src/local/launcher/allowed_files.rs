//! The files of a space at level `files`. Landlock denies all others, and tracing the processes of
//! other spaces and of the host.

use std::io;

use landlock::{
    ABI, Access as _, AccessFs, CompatLevel, Compatible as _, Ruleset, RulesetAttr as _,
    RulesetCreatedAttr as _, RulesetError, Scope, path_beneath_rules,
};

use super::{
    gateway::RESOLV_CONF,
    root::{DEVICES, SYSTEM},
};
use crate::local::sandbox::Sandbox;

/// The version of Landlock whose access rights are denied by default. Older kernels ignore those
/// that they do not know.
const VERSION: ABI = ABI::V9;
/// Terminals, in addition to [`DEVICES`]. Not all of `/dev`, which contains the shared memory of
/// all users.
const TERMINALS: [&str; 2] = ["/dev/ptmx", "/dev/pts"];
/// Paths that a space can read, in addition to [`SYSTEM`]. On many machines, the DNS configuration
/// is a link to a directory that the space must not see.
const READABLE: [&str; 3] = ["/proc", "/sys", RESOLV_CONF];

/// Restricts this process and everything that it starts.
pub(super) fn restrict(sandbox: &Sandbox) -> io::Result<()> {
    try_restrict(sandbox).map_err(io::Error::other)
}

fn try_restrict(sandbox: &Sandbox) -> Result<(), RulesetError> {
    let (all, read) = (AccessFs::from_all(VERSION), AccessFs::from_read(VERSION));
    let device = AccessFs::ReadFile | AccessFs::WriteFile | AccessFs::IoctlDev;
    // A space that runs as the server's own user could otherwise kill the server, or connect to the
    // socket of Docker and start a container with all files of the machine.
    let level = match sandbox.user {
        Some(_) => CompatLevel::BestEffort,
        None => CompatLevel::HardRequirement,
    };
    let own = [&sandbox.agent.home, &sandbox.temporary, &sandbox.runtime]
        .into_iter()
        .chain(&sandbox.volumes);
    Ruleset::default()
        .set_compatibility(level)
        .scope(Scope::from_all(VERSION))?
        .handle_access(AccessFs::ResolveUnix)?
        .set_compatibility(CompatLevel::BestEffort)
        .handle_access(all)?
        .create()?
        .add_rules(path_beneath_rules(SYSTEM.iter().chain(&READABLE), read))?
        .add_rules(path_beneath_rules(DEVICES.iter().chain(&TERMINALS), device))?
        .add_rules(path_beneath_rules(own, all))?
        .add_rules(path_beneath_rules(sandbox.agent.shared_files(), read))?
        .restrict_self()?;
    Ok(())
}
