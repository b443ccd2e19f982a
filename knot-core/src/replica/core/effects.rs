//! The effects of a step of the core.

use std::time::Duration;

use crate::{id::ServerId, sync::Message};

/// Actions for the caller after a step.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    /// Messages to send, each with its receivers.
    pub(crate) sends: Vec<(Vec<ServerId>, Message)>,
    /// Peers that violated the protocol, with the reason. Their links must be closed.
    pub(crate) violators: Vec<(ServerId, String)>,
    /// When the core next needs the time, if that is before the next tick.
    pub(crate) wake: Option<Duration>,
}
