//! Interprets the engine's errors. Engines distinguish causes only in their messages, so these are
//! matched here.

use knot_core::with_causes;
use knot_engine::{
    Error, StartError,
    error::{EngineErrorExt as _, agent_failed, mount_failed},
};

use super::{Failure, flavour::Flavour};

const NETWORK_FULL: &str = "the network has no free address: by default, your running spaces and \
    their services have 61 on each engine; stop one of your spaces, and restart this one";

/// Returns whether the engine has responded with an error.
pub(crate) fn is_answer(failure: &Failure) -> bool {
    matches!(failure, Failure::DockerResponseServerError { .. })
}

/// Returns whether a request is invalid.
pub(crate) fn is_invalid(failure: &Failure) -> bool {
    matches!(failure, Failure::DockerResponseServerError { status_code: 400, .. })
}

/// Returns whether the object of a request does not exist.
pub(crate) fn is_missing(failure: &Failure) -> bool {
    matches!(failure, Failure::DockerResponseServerError { status_code: 404, .. })
}

/// Returns whether the object is in use, or its name is taken.
pub(crate) fn is_conflict(failure: &Failure) -> bool {
    matches!(failure, Failure::DockerResponseServerError { status_code: 409, .. })
}

/// Returns whether the engine has accepted a request, but could not carry it out.
pub(crate) fn is_internal(failure: &Failure) -> bool {
    matches!(failure, Failure::DockerResponseServerError { status_code: 500, .. })
}

/// Returns whether a request has exceeded its time limit.
pub(crate) fn is_timeout(failure: &Failure) -> bool {
    matches!(failure, Failure::RequestTimeoutError)
}

/// Returns whether a new container's image is missing, and not its network.
pub(crate) fn lacks_image(failure: &Failure) -> bool {
    is_missing(failure) && !engine_message(failure).starts_with("network ")
}

/// Returns whether another network has the name, the interface or the subnet.
pub(crate) fn is_network_taken(failure: &Failure) -> bool {
    let message = engine_message(failure);
    ["overlaps", "already", "same bridge name"].iter().any(|part| message.contains(part))
}

/// Returns whether an interface of the machine vanished while Podman was listing their subnets, as
/// when another container stops. The next attempt lists them again.
pub(crate) fn lost_an_interface(failure: &Failure) -> bool {
    engine_message(failure).contains("no such network interface")
}

/// Returns whether a container's process ended while Podman 4.3 was reading its cgroup.
pub(crate) fn lost_a_process(failure: &Failure) -> bool {
    engine_message(failure).contains("/cgroup: no such process")
}

/// Returns whether a network has no free address, in the words of Docker, netavark or CNI.
fn is_network_full(cause: &str) -> bool {
    const CAUSES: [&str; 3] =
        ["no available IPv4 addresses", "failed to find free IP", "no IP addresses available"];
    CAUSES.iter().any(|words| cause.contains(words))
}

/// Returns whether a registry has asked for credentials.
pub(crate) fn needs_login(cause: &str) -> bool {
    const REFUSALS: [&str; 4] =
        ["unauthorized", "authentication required", "no basic auth", "denied"];
    let lower_case = cause.to_ascii_lowercase();
    REFUSALS.iter().any(|words| lower_case.contains(words))
}

/// Returns whether a registry has answered that it lacks an image. Docker has the same status for a refused login,
/// and Podman passes on only the registry's error code.
pub(crate) fn registry_lacks_image(failure: &Failure) -> bool {
    let message = engine_message(failure);
    (is_missing(failure) || message.contains(": manifest unknown")) && !needs_login(&message)
}

/// Returns a failure of an engine that responds.
pub(crate) fn refusal(message: &str) -> Failure {
    Failure::DockerStreamError { error: message.to_owned() }
}

/// Returns whether a new container's name is taken. Podman may say so only in the message.
pub(crate) fn is_name_taken(failure: &Failure) -> bool {
    is_conflict(failure) || engine_message(failure).contains("that name is already in use")
}

/// Returns the engine's message, without the text that the client adds.
pub(crate) fn engine_message(failure: &Failure) -> String {
    match failure {
        Failure::DockerResponseServerError { message, .. } => message.trim().to_owned(),
        Failure::DockerStreamError { error } => error.trim().to_owned(),
        other => with_causes(other),
    }
}

impl Flavour {
    /// Converts a failure that any operation can have.
    pub(crate) fn engine(self, action: &'static str, failure: Failure) -> Error {
        let cause = engine_message(&failure);
        match failure {
            Failure::DockerResponseServerError { .. } | Failure::DockerStreamError { .. } => {
                if cause.to_ascii_lowercase().contains("no space left on device") {
                    Error::DiskFull { platform: self.platform(), cause }
                } else if is_network_full(&cause) {
                    self.unknown(action, format!("{NETWORK_FULL} ({cause})"))
                } else if cause.contains("aardvark") {
                    self.unknown(action, format!("{cause}; check that aardvark-dns is installed"))
                } else {
                    self.unknown(action, cause)
                }
            }
            Failure::RequestTimeoutError
            | Failure::IOError { .. }
            | Failure::HyperResponseError { .. }
            | Failure::HyperLegacyError { .. }
            | Failure::SocketNotFoundError(_) => {
                Error::Unreachable { platform: self.platform(), cause }
            }
            _ => self.unknown(action, cause),
        }
    }

    pub(crate) fn unknown(self, action: &'static str, cause: String) -> Error {
        self.platform().unknown(action, cause)
    }

    /// Converts a failure to create a container, except for a taken name or a missing image.
    pub(crate) fn create(self, failure: Failure) -> StartError {
        self.by_message(failure, "create the container")
    }

    /// Converts a failure to start a container.
    pub(crate) fn start(self, failure: Failure) -> StartError {
        self.by_message(failure, "start the container")
    }

    fn by_message(self, failure: Failure, action: &'static str) -> StartError {
        let cause = engine_message(&failure);
        let has = |words: &[&str]| {
            let cause = cause.to_ascii_lowercase();
            words.iter().any(|word| cause.contains(word))
        };
        if !is_answer(&failure) || is_network_full(&cause) || has(&["no space left on device"]) {
            self.engine(action, failure).into()
        } else if has(&["port is already allocated", "address already in use"]) {
            StartError::PortTaken { cause }
        } else if has(&[
            "minimum memory limit",
            "range of cpus",
            "memory.limit",
            "memory.max",
            "cpu.max",
        ]) {
            StartError::Limits { cause }
        } else if has(&[
            "mount config",
            "mount point",
            "mount path",
            "error mounting",
            "mounting \"",
            "statfs ",
        ]) {
            mount_failed(&cause)
        } else if has(&["network", "hostname"]) {
            StartError::Network {
                cause: format!("{cause}; name another one in the template, or create it"),
            }
        } else if has(&["exec format error", "/.knot/agent", "permission denied"]) {
            agent_failed(&cause)
        } else {
            self.unknown(action, cause).into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(message: &str) -> &'static str {
        let message = message.to_owned();
        let failure = Failure::DockerResponseServerError { status_code: 500, message };
        Flavour::Docker.start(failure).code()
    }

    #[test]
    fn a_full_network_is_named_with_its_remedy() {
        for message in [
            "no available IPv4 addresses on this network's address pools: knot-1",
            "IPAM error: failed to find free IP in range: 198.18.0.1 - 198.18.0.62",
            "failed to allocate for range 0: no IP addresses available in range set",
        ] {
            let message = message.to_owned();
            let failure = Failure::DockerResponseServerError { status_code: 500, message };
            assert!(Flavour::Docker.start(failure).to_string().contains(NETWORK_FULL));
        }
    }

    #[test]
    fn a_taken_subnet_is_told_apart_from_other_failures() {
        let is_taken = |message: &str| {
            let message = message.to_owned();
            is_network_taken(&Failure::DockerResponseServerError { status_code: 500, message })
        };
        for message in [
            "Pool overlaps with other one on this address space",
            "cannot create network 1 (knotd1): conflicts with network 2 (knotd1): networks have same \
             bridge name",
            "subnet 198.18.0.0/26 is already used on the host or by another config",
            "bridge name knotp1 already in use",
            "network name knot-1 already used: network already exists",
        ] {
            assert!(is_taken(message), "{message}");
        }
        assert!(!is_taken("permission denied"));
    }

    #[test]
    fn a_taken_name_is_recognised_by_status_or_message() {
        let taken = |status_code, message: &str| {
            let message = message.to_owned();
            is_name_taken(&Failure::DockerResponseServerError { status_code, message })
        };
        assert!(taken(409, "Conflict"));
        assert!(taken(500, "creating container storage: that name is already in use"));
        assert!(!taken(500, "bind: address already in use"));
    }

    #[test]
    fn causes_are_recognised_by_the_engines_messages() {
        for (message, expected) in [
            ("write /var/lib/docker/x: no space left on device", "disk-full"),
            (
                "driver failed programming external connectivity on endpoint x: Bind for \
                 0.0.0.0:80 failed: port is already allocated",
                "port-taken",
            ),
            ("Minimum memory limit allowed is 6MB", "limits"),
            ("Range of CPUs is from 0.01 to 2.00, as there are only 2 CPUs available", "limits"),
            ("network knot-x not found", "network"),
            ("OCI runtime create failed: exec: \"/.knot/agent\": exec format error", "agent"),
            ("invalid mount config for type \"volume\": invalid mount path", "mount"),
            (
                "cannot listen on the TCP port: listen tcp4 :8081: bind: address already in use",
                "port-taken",
            ),
            ("statfs /nowhere: no such file or directory", "mount"),
            ("unable to find network with name or ID knot-x: network not found", "network"),
            ("something new", "engine"),
        ] {
            assert_eq!(code(message), expected, "{message}");
        }
        assert_eq!(
            Flavour::Docker.start(Failure::RequestTimeoutError).code(),
            "engine-unreachable"
        );
    }
}
