//! Deprecated names in `net`.

use std::{net::SocketAddr, path::Path, time::Duration};

use quinn::{RecvStream, SendStream};
use tokio::sync::{mpsc, watch};

use super::old_names;
use crate::{
    id::{Id, ServerId},
    model::Space,
    net::{
        AgentRoute, AgentStream, Agents, AppStream, ClusterStatus, KeyFingerprint,
        MAX_CLOCK_SKEW_MS, Net, OpenStreamError, PeerLinks, PeerStatus, RotationError,
        identity::{self, Identity},
        join::{self, JoinToken},
    },
};

old_names! {
    "AgentRoute" pub type Way = AgentRoute;
    "AgentStream" pub type Call = AgentStream;
    "AppStream" pub type Asked = AppStream;
    "ClusterStatus" pub type Standing = ClusterStatus;
    "KeyFingerprint" pub type PublicKey = KeyFingerprint;
    "OpenStreamError" pub type AskError = OpenStreamError;
    "PeerLinks" pub type Links = PeerLinks;
    "PeerStatus" pub type Reach = PeerStatus;
    "RotationError" pub type RenewalError = RotationError;
    "MAX_CLOCK_SKEW_MS" pub const SKEW: u64 = MAX_CLOCK_SKEW_MS;
    "sole_survivor" pub mod alone { pub use crate::net::sole_survivor::*; }
    "removed_servers" pub mod probe {
        pub use crate::net::removed_servers::responding_servers as who_answers;
    }
}

impl Agents {
    old_names! {
        "route" pub fn way(&self, space: Id<Space>) -> AgentRoute { self.route(space) }
        "set_draining" pub fn leave(&self) { self.set_draining(true); }
        "wait_for_handover" pub async fn handed_over(&self, limit: Duration) {
            self.wait_for_handover(limit).await;
        }
    }
}

impl ClusterStatus {
    old_names! { "Member" pub const Belongs: Self = Self::Member; }
}

impl Identity {
    old_names! {
        "finish_rotation" pub fn drop_old(data_dir: &Path) -> Result<(), identity::Error> {
            Self::finish_rotation(data_dir)
        }
        "rotate_key" pub fn renew(data_dir: &Path) -> Result<KeyFingerprint, identity::Error> {
            Self::rotate_key(data_dir)
        }
    }
}

impl identity::Error {
    old_names! {
        "RotationInProgress" pub fn Renewing(key: KeyFingerprint) -> Self {
            Self::RotationInProgress(key)
        }
    }
}

impl join::Error {
    old_names! {
        "InvalidResponse" pub fn Answer(from: SocketAddr) -> Self { Self::InvalidResponse(from) }
        "NoResponse" pub fn NoAnswer(from: SocketAddr) -> Self { Self::NoResponse(from) }
    }
}

impl Net {
    old_names! {
        "accept_invitation" pub fn expect(&self, token: &JoinToken) { self.accept_invitation(token); }
        "cluster_status" pub fn standing(&self) -> watch::Receiver<Standing> { self.cluster_status() }
        "links" pub fn reach(&self) -> &PeerLinks { self.links() }
        "restore_cluster_status" pub fn remember(&self, status: ClusterStatus) {
            self.restore_cluster_status(status);
        }
        "open_app_stream"
        pub async fn ask(&self, server: ServerId) -> Result<(SendStream, RecvStream), AskError> {
            self.open_app_stream(server).await
        }
        "take_agent_streams" pub fn calls(&self) -> Option<mpsc::Receiver<AgentStream>> {
            self.take_agent_streams()
        }
        "take_app_streams" pub fn asked(&self) -> Option<mpsc::Receiver<AppStream>> {
            self.take_app_streams()
        }
        "rotate_key" pub async fn renew(&self, data_dir: &Path) -> Result<(), RotationError> {
            self.rotate_key(data_dir).await
        }
        "finish_rotation" pub async fn finish_renewal(
            &self,
            data_dir: &Path,
            force: bool,
        ) -> Result<KeyFingerprint, RotationError> {
            self.finish_rotation(data_dir, force).await
        }
    }
}

impl RotationError {
    old_names! {
        "NoRotation" pub const NotBegun: Self = Self::NoRotation;
        "NotConfirmed" pub fn NotKnown(servers: Vec<String>) -> Self { Self::NotConfirmed(servers) }
    }
}
