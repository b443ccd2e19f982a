//! Keys, TLS and UDP sockets for QUIC, its congestion control, and noticing silence.

#[cfg(feature = "net")]
mod congestion;
#[cfg(feature = "net")]
#[doc(hidden)]
pub mod families;
#[cfg(feature = "net")]
pub mod keys;
#[cfg(feature = "net")]
pub mod lanes;
#[cfg(feature = "net")]
pub mod liveness;
#[cfg(feature = "net")]
pub mod packets;
mod public_key;
#[cfg(feature = "net")]
pub mod tls;
#[cfg(feature = "net")]
mod udp;

#[cfg(feature = "net")]
pub use keys::{Authority, KeyPair};
pub use public_key::KeyFingerprint;
#[cfg(feature = "net")]
pub use udp::{dial_socket, udp};
