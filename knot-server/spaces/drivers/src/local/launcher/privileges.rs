//! The namespaces and the identity of the launcher's two processes.

use std::{fs, io};

use rustix::{
    process::{Gid, Resource, Rlimit, Uid, getgid, getrlimit, getuid, setrlimit},
    thread::{
        CapabilitySet, CapabilitySets, UnshareFlags, capabilities, clear_ambient_capability_set,
        configure_capability_in_ambient_set, set_capabilities, set_no_new_privs, set_thread_groups,
        set_thread_res_gid, set_thread_res_uid,
    },
};

/// What the inner process needs to set up its namespaces, if it is not root.
const NEEDED: [CapabilitySet; 3] =
    [CapabilitySet::SYS_ADMIN, CapabilitySet::NET_ADMIN, CapabilitySet::NET_BIND_SERVICE];

/// Gives the children of this process a PID namespace of their own: the first child is process 1.
///
/// Only root may create namespaces. An ordinary user first needs a user namespace, in which this
/// process and its children have capabilities. These allow nothing outside.
pub(super) fn isolate_children() -> io::Result<()> {
    let (user, group) = (getuid(), getgid());
    if user.is_root() {
        return unshare(UnshareFlags::NEWPID);
    }
    unshare(UnshareFlags::NEWUSER | UnshareFlags::NEWPID)?;
    // The ids stay the same, so that files keep their owner. The kernel requires the first file to
    // be written before the last.
    fs::write("/proc/self/setgroups", "deny")?;
    fs::write("/proc/self/uid_map", format!("{0} {0} 1", user.as_raw()))?;
    fs::write("/proc/self/gid_map", format!("{0} {0} 1", group.as_raw()))?;
    // A program that is not started by root loses all capabilities, except for ambient ones.
    let inheritable = NEEDED.into_iter().collect();
    set_capabilities(None, CapabilitySets { inheritable, ..capabilities(None)? })?;
    for capability in NEEDED {
        configure_capability_in_ambient_set(capability, true)?;
    }
    Ok(())
}

/// Gives this process namespaces of its own for everything else.
pub(super) fn isolate_this_process() -> io::Result<()> {
    unshare(
        UnshareFlags::NEWNS
            | UnshareFlags::NEWNET
            | UnshareFlags::NEWIPC
            | UnshareFlags::NEWUTS
            | UnshareFlags::NEWCGROUP,
    )
}

/// Limits the number of processes and threads, which stops fork bombs. The kernel counts all those of
/// a Unix user, so this is only for a user that belongs to one space.
pub(super) fn limit_processes(count: u64) -> io::Result<()> {
    let allowed = getrlimit(Resource::Nproc).maximum;
    let limit = Some(allowed.map_or(count, |allowed| allowed.min(count)));
    Ok(setrlimit(Resource::Nproc, Rlimit { current: limit, maximum: limit })?)
}

/// Gives up all privileges, permanently. If the server is root, this process continues as `user`.
pub(super) fn give_up(user: Option<u32>) -> io::Result<()> {
    clear_ambient_capability_set()?;
    // From now on, programs such as `sudo` grant nothing.
    set_no_new_privs(true)?;
    if let Some(user) = user {
        let (user, group) = (Uid::from_raw(user), Gid::from_raw(user));
        set_thread_groups(&[])?;
        set_thread_res_gid(group, group, group)?;
        set_thread_res_uid(user, user, user)?;
    }
    let none = CapabilitySet::empty();
    let none = CapabilitySets { effective: none, permitted: none, inheritable: none };
    Ok(set_capabilities(None, none)?)
}

#[expect(
    deprecated,
    reason = "the replacement is unsafe, for threads that stop to share descriptors; this process \
              has one thread"
)]
fn unshare(namespaces: UnshareFlags) -> io::Result<()> {
    Ok(rustix::thread::unshare(namespaces)?)
}
