//! Interprets the engine's errors. Engines distinguish causes only in their messages, so these are
//! matched here.

use std::time::Duration;

use bollard::errors::Error as Failure;
use knot_core::with_causes;
use knot_reconciler::drivers::{Error, StartError, error::EngineErrorExt as _};

use super::{flavour::Flavour, protocol::EngineResult};

/// Waits for a complete response, headers and body, but no longer than `timeout`.
pub(super) async fn with_timeout<T>(
    timeout: Duration,
    request: impl Future<Output = EngineResult<T>>,
) -> EngineResult<T> {
    tokio::time::timeout(timeout, request).await.unwrap_or(Err(Failure::RequestTimeoutError))
}

/// Returns whether the engine responded with this HTTP status.
pub(super) fn is_status(failure: &Failure, status: u16) -> bool {
    matches!(failure, Failure::DockerResponseServerError { status_code, .. } if *status_code == status)
}

/// Returns a failure of an engine that responds.
pub(super) fn refusal(message: &str) -> Failure {
    Failure::DockerStreamError { error: message.to_owned() }
}

/// Returns whether a new container's name is taken. Podman may say so only in the message.
pub(super) fn is_name_taken(failure: &Failure) -> bool {
    is_status(failure, 409) || engine_message(failure).contains("that name is already in use")
}

/// Returns the engine's message, without the text that the client adds.
pub(super) fn engine_message(failure: &Failure) -> String {
    match failure {
        Failure::DockerResponseServerError { message, .. } => message.trim().to_owned(),
        Failure::DockerStreamError { error } => error.trim().to_owned(),
        other => with_causes(other),
    }
}

impl Flavour {
    /// Converts a failure that any operation can have.
    pub(super) fn engine(self, action: &'static str, failure: Failure) -> Error {
        let cause = engine_message(&failure);
        match failure {
            Failure::DockerResponseServerError { .. } | Failure::DockerStreamError { .. } => {
                if cause.contains("no space left on device") {
                    Error::DiskFull { platform: self.platform(), cause }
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

    pub(super) fn unknown(self, action: &'static str, cause: String) -> Error {
        self.platform().unknown(action, cause)
    }

    /// Converts a failure to create a container, except for a taken name or a missing image.
    pub(super) fn create(self, failure: Failure) -> StartError {
        self.by_message(failure, "create the container")
    }

    /// Converts a failure to start a container.
    pub(super) fn start(self, failure: Failure) -> StartError {
        self.by_message(failure, "start the container")
    }

    fn by_message(self, failure: Failure, action: &'static str) -> StartError {
        let cause = engine_message(&failure);
        let has = |words: &[&str]| {
            let cause = cause.to_ascii_lowercase();
            words.iter().any(|word| cause.contains(word))
        };
        let answered = matches!(failure, Failure::DockerResponseServerError { .. });
        if !answered || has(&["no space left on device"]) {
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
            StartError::Mount { cause }
        } else if has(&["network", "hostname"]) {
            StartError::Network {
                cause: format!("{cause}; name another one in the template, or create it"),
            }
        } else if has(&["exec format error", "/.knot/agent", "permission denied"]) {
            StartError::Agent { cause }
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
