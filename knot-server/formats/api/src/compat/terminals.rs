//! Deprecated names in the messages of a terminal's WebSocket.

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Renamed, renamed};
use crate::terminals::{ClientMessage, ServerMessage, View};

pub(super) const VIEW: &[Renamed] =
    &[renamed("make", "create"), renamed("from", "resume_at"), renamed("sent", "acked")];
pub(super) const CLIENT_MESSAGES: &[Renamed] = &[renamed("shown", "ack")];
pub(super) const SERVER_MESSAGES: &[Renamed] =
    &[renamed("taken", "ack"), renamed("leads", "active"), renamed("over", "closed")];
pub(super) const ATTACHED: &[Renamed] = &[
    renamed("from", "resume_at"),
    renamed("head", "live_from"),
    renamed("taken", "acked"),
    renamed("leads", "active"),
];
pub(super) const REASONS: &[Renamed] =
    &[renamed("server_going", "server_draining"), renamed("turned_off", "feature_disabled")];

/// The names that a viewer uses. Its first message decides.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// The current names.
    #[default]
    Current,
    /// The deprecated names.
    Old,
}

impl Dialect {
    /// Returns the dialect of a viewer whose first message this is.
    pub fn of(first_message: &str) -> Self {
        let view: Value = serde_json::from_str(first_message).unwrap_or_default();
        let is_old = VIEW.iter().any(|name| view.get(name.old).is_some())
            && VIEW.iter().all(|name| view.get(name.new).is_none());
        if is_old { Self::Old } else { Self::Current }
    }

    /// Parses a viewer's first message.
    ///
    /// # Errors
    /// The text is not such a message.
    pub fn parse_view(self, text: &str) -> serde_json::Result<View> {
        self.parse(text, VIEW)
    }

    /// Parses a later message of a viewer.
    ///
    /// # Errors
    /// The text is not such a message.
    pub fn parse_message(self, text: &str) -> serde_json::Result<ClientMessage> {
        self.parse(text, CLIENT_MESSAGES)
    }

    fn parse<T: DeserializeOwned>(self, text: &str, names: &[Renamed]) -> serde_json::Result<T> {
        if self == Self::Current {
            return serde_json::from_str(text);
        }
        let mut message: Value = serde_json::from_str(text)?;
        for name in names {
            rename(&mut message, name.old, name.new);
        }
        serde_json::from_value(message)
    }

    /// Returns the text of a message to a viewer.
    pub fn format(self, message: &ServerMessage) -> String {
        if self == Self::Current {
            return serde_json::to_string(message).unwrap_or_default();
        }
        let mut message = serde_json::to_value(message).unwrap_or_default();
        // The description requires the current fields, so they stay.
        if let Some(Value::Object(attached)) = message.get_mut("attached") {
            for name in ATTACHED {
                let value = attached.get(name.new).cloned().unwrap_or_default();
                attached.insert(name.old.to_owned(), value);
            }
        }
        if let Some(reason) = message.pointer_mut("/closed/reason")
            && let Some(name) = REASONS.iter().find(|name| *reason == name.new)
        {
            *reason = name.old.into();
        }
        for name in SERVER_MESSAGES {
            rename(&mut message, name.new, name.old);
        }
        message.to_string()
    }
}

fn rename(object: &mut Value, from: &str, to: &str) {
    if let Value::Object(fields) = object
        && let Some(value) = fields.remove(from)
    {
        fields.insert(to.to_owned(), value);
    }
}
