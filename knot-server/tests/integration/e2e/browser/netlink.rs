//! Hides changes of the machine's addresses from Chromium.
//!
//! Other tests create networks all the time. At each change, Chromium aborts the requests that wait for a
//! connection, so a page may lack its scripts. It has no option against that, but works without netlink.

/// Calls `start` on a thread whose new processes cannot open netlink sockets.
#[cfg(target_os = "linux")]
pub(super) fn without_netlink<T: Send>(start: impl FnOnce() -> T + Send) -> T {
    use seccompiler::{
        BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
        SeccompRule, apply_filter,
    };

    let family = libc::AF_NETLINK as u64;
    let is_netlink = SeccompCondition::new(0, SeccompCmpArgLen::Dword, SeccompCmpOp::Eq, family);
    let rules = [(libc::SYS_socket, vec![SeccompRule::new(vec![is_netlink.unwrap()]).unwrap()])];
    let refusal = SeccompAction::Errno(libc::EAFNOSUPPORT as u32);
    let architecture = std::env::consts::ARCH.try_into().unwrap();
    let filter = SeccompFilter::new(rules.into(), SeccompAction::Allow, refusal, architecture);
    let filter = BpfProgram::try_from(filter.unwrap()).unwrap();
    let filtered = || {
        apply_filter(&filter).unwrap();
        start()
    };
    std::thread::scope(|scope| scope.spawn(filtered).join().unwrap())
}

#[cfg(not(target_os = "linux"))]
pub(super) fn without_netlink<T>(start: impl FnOnce() -> T) -> T {
    start()
}
