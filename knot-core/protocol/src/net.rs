//! Keys, TLS and UDP sockets for QUIC, its congestion control, and noticing silence.
//!
//! These settings differ from quinn's and the system's defaults:
//!
//! - Keep-alive: 400 ms, or 2 s for an agent without sessions (by default none). Unanswered ones
//!   reveal a dead server within 2 s. The idle timeout stays 30 s, so sessions outlast a pause.
//! - Maximum packet: 65,000 bytes (by default 1,452). Each packet has a fixed cost. Only loopback
//!   carries more than 9,000 bytes, which makes transfers of local spaces a third faster. A socket
//!   with less than 2 MiB of buffer accepts 16,256, because it loses packets, and longer ones make
//!   that worse. `packets.rs` splits batches above 64 KiB, which the system would silently drop.
//! - Congestion window: 64 KiB at first, and at least four packets (by default 14,720 bytes, and
//!   two packets). quinn sends no close frame while the window is full, and packet size probes
//!   count. A server that rejects a peer would close silently.
//! - Preferred cipher: AES-128-GCM (by default AES-256-GCM). It is faster, and as strong as the key
//!   exchange, X25519.
//! - Socket buffers: 4 MiB each way (by default 208 KiB). Packets that arrive while the process
//!   waits for a CPU overflow the small buffer: at full speed, thousands a minute.
//!
//! Revisit them if quinn limits a batch by its bytes, or sends a close frame even with a full
//! window.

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

/// The value of `liveness::MAX_PAUSE`, for knot's crates that are built without the feature `net`.
#[doc(hidden)]
pub const MAX_PAUSE: std::time::Duration = std::time::Duration::from_secs(30);
