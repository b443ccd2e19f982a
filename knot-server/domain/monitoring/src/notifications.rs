//! Messages that leave the cluster: alarms, announcements and heartbeats.
//!
//! A `channel` is a receiver that an admin has set up. `alarms` decides when a problem is sent to it.

pub mod alarms;
mod channel;
mod mail;
mod message;
mod webhook;

use futures_util::future::join_all;
use knot_core::{model::Notifications, replica::Replica, secrets::Keyring};

pub use channel::Channel;
pub use message::Message;

/// Reports a successful backup to all heartbeat channels, within 10 seconds. Logs failures.
pub async fn heartbeat(keyring: &Keyring) {
    let mut channels = Channel::all(keyring);
    channels.retain(Channel::is_heartbeat);
    let empty = Message::default();
    join_all(channels.iter().map(|channel| channel.send(keyring.replica(), &empty))).await;
}

/// Returns the message that every page shows; empty for none.
pub fn banner(replica: &Replica) -> String {
    replica.get(Notifications::id()).map(|settings| settings.banner.clone()).unwrap_or_default()
}
