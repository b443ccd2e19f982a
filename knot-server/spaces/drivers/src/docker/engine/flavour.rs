//! The engines that speak Docker's protocol, and how to connect to them.

use std::path::PathBuf;

use knot_engine::Platform;

use super::EngineResult;

/// Podman's socket if root runs the service.
const PODMAN_SOCKET: &str = "/run/podman/podman.sock";

/// An engine that speaks Docker's protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flavour {
    /// Docker itself.
    Docker,
    /// Podman, which also has an API of its own.
    Podman,
}

impl Flavour {
    /// Returns the platform of the engine.
    pub(crate) fn platform(self) -> Platform {
        match self {
            Self::Docker => Platform::Docker,
            Self::Podman => Platform::Podman,
        }
    }

    /// Returns the engine's name, for users.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Docker => "Docker",
            Self::Podman => "Podman",
        }
    }

    /// Creates a client for this machine's engine. The engine is not contacted yet.
    pub(super) fn connect(self) -> EngineResult<bollard::Docker> {
        match self {
            Self::Docker => bollard::Docker::connect_with_local_defaults(),
            Self::Podman => bollard::Docker::connect_with_host(&podman_socket()),
        }
    }
}

/// Returns the socket of this user's own service if it exists, or else root's.
fn podman_socket() -> String {
    let own = std::env::var_os("XDG_RUNTIME_DIR")
        .map(|directory| PathBuf::from(directory).join("podman/podman.sock"))
        .filter(|socket| socket.exists());
    let socket = own.unwrap_or_else(|| PathBuf::from(PODMAN_SOCKET));
    format!("unix://{}", socket.display())
}
