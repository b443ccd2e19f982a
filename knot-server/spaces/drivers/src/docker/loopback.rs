//! The address `::1` in a container. Docker before version 26 turns it off, unless the network has IPv6.

use std::{
    collections::HashMap,
    path::Path,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use knot_engine::StartError;

use super::engine::Flavour;

/// Turns IPv6 on for loopback alone. The other interfaces stay as the engine has set them.
const SETTING: &str = "net.ipv6.conf.lo.disable_ipv6";

/// Whether containers get `::1`. On a kernel without IPv6, a container with the setting fails to start.
pub(super) struct Ipv6Loopback(AtomicBool);

impl Ipv6Loopback {
    /// Assumes that the engine's kernel is like that of this machine.
    pub(super) fn new(flavour: Flavour) -> Self {
        Self(AtomicBool::new(
            flavour == Flavour::Docker && Path::new("/proc/sys/net/ipv6").exists(),
        ))
    }

    /// Returns the kernel settings for a container in this network mode.
    pub(super) fn settings(&self, network: &str) -> Option<HashMap<String, String>> {
        (self.0.load(Relaxed) && network != "host")
            .then(|| [(SETTING.to_owned(), "0".to_owned())].into())
    }

    /// Returns whether a start has failed because of the setting. Later containers then do not get it.
    pub(super) fn give_up_after(&self, error: &StartError) -> bool {
        let is_cause = error.to_string().contains("disable_ipv6");
        self.0.fetch_and(!is_cause, Relaxed);
        is_cause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_engine_that_refuses_the_setting_no_longer_gets_it() {
        let refusal = |message: &str| {
            Flavour::Docker.start(bollard::errors::Error::DockerResponseServerError {
                status_code: 400,
                message: message.to_owned(),
            })
        };
        let loopback = Ipv6Loopback(AtomicBool::new(true));
        assert!(!loopback.give_up_after(&refusal("port is already allocated")));
        assert!(loopback.settings("bridge").is_some() && loopback.settings("host").is_none());
        assert!(loopback.give_up_after(&refusal(
            "runc create failed: unable to start container process: error during container init: \
             open /proc/sys/net/ipv6/conf/lo/disable_ipv6: no such file or directory: unknown"
        )));
        assert_eq!(loopback.settings("bridge"), None);
    }
}
