//! Channels, which receive alarms and messages.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The address of a channel. Its URL is a secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum ChannelTarget {
    /// Receives each message as JSON, in a POST request.
    Webhook {
        /// An HTTP or HTTPS URL.
        url: String,
    },
    /// Receives each message as an email.
    Email {
        /// The mail server, such as `smtps://USER:PASSWORD@HOST`.
        url: String,
        /// The sender's address.
        from: String,
        /// The recipients' addresses.
        to: Vec<String>,
    },
    /// Receives no messages, but a GET request after each successful backup.
    Heartbeat {
        /// An HTTP or HTTPS URL.
        url: String,
    },
}

impl ChannelTarget {
    /// Returns the value of `kind`.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Webhook { .. } => "webhook",
            Self::Email { .. } => "email",
            Self::Heartbeat { .. } => "heartbeat",
        }
    }
}

impl fmt::Debug for ChannelTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind())
    }
}

/// The JSON that a webhook receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum WebhookFormat {
    /// The text, and each alarm with its key and state, for programs.
    Knot,
    /// Only the text, escaped for Slack.
    Slack,
    /// An Adaptive Card, for a workflow of Microsoft Teams.
    Teams,
    /// Only the text, for Google Chat.
    GoogleChat,
}

/// The settings of a channel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SetChannel {
    /// The address.
    #[serde(deserialize_with = "crate::spelling::keyword")]
    pub target: ChannelTarget,
    /// The seconds that a problem or its end must last before the channel learns of it; 60 by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::spelling::seconds")]
    pub delay: Option<u32>,
    /// For a webhook: the format of its messages. By default, that of the service which the URL's host
    /// belongs to, or else `knot`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::spelling::keyword")]
    pub format: Option<WebhookFormat>,
}

/// A channel, without its secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Channel {
    /// The channel's name.
    pub name: String,
    /// `webhook`, `email` or `heartbeat`.
    pub kind: String,
    /// The host in its URL, or the recipients of emails.
    pub to: String,
    /// The seconds that a problem or its end must last before the channel learns of it.
    pub delay: u64,
    /// The format of a webhook; null for other kinds.
    #[serde(default)]
    pub format: Option<WebhookFormat>,
}

/// Channels.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Channels {
    /// The channels.
    pub channels: Vec<Channel>,
}

/// A message for all users and channels.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Notify {
    /// One line of at most 500 characters. The sign-in page shows it too.
    pub message: String,
}

/// The results of sending a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Deliveries {
    /// The result for each channel.
    pub deliveries: Vec<Delivery>,
}

/// The result of sending a message to one channel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Delivery {
    /// The channel's name.
    pub channel: String,
    /// Why the channel did not accept the message; null if it did.
    pub error: Option<String>,
}
