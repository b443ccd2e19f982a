//! Channels: their sealed settings, and sending a message to one.

use std::time::Duration;

use knot_api::{ChannelTarget, Delivery, SetChannel, WebhookFormat};
use knot_core::{
    id::{DocId, Id, Kind},
    model::{Notifications, Server},
    replica::Replica,
    secrets::{Keyring, SealError, Sealed, SecretLocation},
};
use reqwest::Url;
use tokio::time::Instant;

use super::{
    Message,
    mail::{self, InvalidMail},
    webhook::{self, InvalidUrl},
};
use crate::health::Service;

/// How long a channel may take to accept a message.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the recipients of an email may take. It is shorter, so that a slow one fails alone.
const RECIPIENT_TIMEOUT: Duration = Duration::from_secs(9);
/// How long a problem must last by default. A restart of a server is shorter.
const DEFAULT_DELAY: Duration = Duration::from_secs(60);

/// A receiver of alarms and messages, or of heartbeats.
#[derive(Clone, Debug)]
pub struct Channel {
    /// The channel's name.
    pub name: String,
    settings: SetChannel,
}

/// The settings of a channel are invalid.
#[derive(Debug, thiserror::Error)]
pub enum InvalidChannel {
    #[error(transparent)]
    Url(#[from] InvalidUrl),
    #[error(transparent)]
    Mail(#[from] InvalidMail),
    #[error("only a webhook has a format: leave it out")]
    Format,
}

impl Channel {
    /// Validates the settings of a new channel, and chooses the format of a webhook that names none.
    pub fn new(name: String, mut settings: SetChannel) -> Result<Self, InvalidChannel> {
        match &settings.target {
            ChannelTarget::Webhook { url } => {
                let url = webhook::parse(url)?;
                settings.format = settings.format.or_else(|| Some(webhook::format_of(&url)));
            }
            _ if settings.format.is_some() => return Err(InvalidChannel::Format),
            ChannelTarget::Heartbeat { url } => drop(webhook::parse(url)?),
            ChannelTarget::Email { url, from, to } => mail::check(url, from, to)?,
        }
        Ok(Self { name, settings })
    }

    /// Returns the channels of the cluster that this server can read.
    pub fn all(keyring: &Keyring) -> Vec<Self> {
        let open = |(name, sealed): (&String, &Sealed)| {
            let json = keyring.open(location(name), sealed).ok()?;
            Some(Self { name: name.clone(), settings: serde_json::from_slice(json.expose()).ok()? })
        };
        let stored = keyring.replica().get(Notifications::id());
        stored.iter().flat_map(|stored| &stored.channels).filter_map(open).collect()
    }

    /// Returns the settings as the document stores them.
    pub fn seal(&self, keyring: &Keyring) -> Result<Sealed, SealError> {
        keyring.seal(location(&self.name), serde_json::json!(self.settings).to_string().as_bytes())
    }

    /// Returns the subject of the records about the alarms that the channel has received.
    pub fn ledger_subject(&self) -> DocId {
        let id = Id::<()>::from_natural_key(&[self.name.as_bytes()]);
        DocId { kind: Kind::new("alarms"), uuid: id.uuid() }
    }

    /// Returns whether the channel receives heartbeats.
    pub fn is_heartbeat(&self) -> bool {
        matches!(self.settings.target, ChannelTarget::Heartbeat { .. })
    }

    /// Returns how long a problem or its end must last before the channel learns of it.
    pub fn delay(&self) -> Duration {
        self.settings.delay.map_or(DEFAULT_DELAY, |seconds| Duration::from_secs(seconds.into()))
    }

    /// Returns the channel without its secrets.
    pub fn to_api(&self) -> knot_api::Channel {
        let host = |url| Some(Url::parse(url).ok()?.host_str()?.to_owned());
        let to = match &self.settings.target {
            ChannelTarget::Webhook { url } | ChannelTarget::Heartbeat { url } => {
                host(url).unwrap_or_default()
            }
            ChannelTarget::Email { to, .. } => to.join(", "),
        };
        let kind = self.settings.target.kind().to_owned();
        let is_webhook = matches!(self.settings.target, ChannelTarget::Webhook { .. });
        let (delay, format) = (self.delay().as_secs(), is_webhook.then(|| self.format()));
        knot_api::Channel { name: self.name.clone(), kind, to, delay, format }
    }

    fn format(&self) -> WebhookFormat {
        self.settings.format.unwrap_or(WebhookFormat::Knot)
    }

    /// Tries once to send a message, and reports the outcome to `doctor`. A heartbeat has no content.
    pub async fn send(&self, replica: &Replica, message: &Message) -> Delivery {
        let error = self.deliver(replica, message).await.unwrap_or_else(Some);
        Delivery { channel: self.name.clone(), error }
    }

    /// Like [`Channel::send`]. If only some recipients have got the message, returns why the others have
    /// not.
    ///
    /// # Errors
    /// No recipient has got the message, so it can be sent again.
    pub async fn deliver(
        &self,
        replica: &Replica,
        message: &Message,
    ) -> Result<Option<String>, String> {
        let service = Service::channel(replica, &self.name);
        let sent = tokio::time::timeout(SEND_TIMEOUT, self.transmit(replica, message)).await;
        let sent = sent
            .unwrap_or_else(|_| Err(format!("no response within {} s", SEND_TIMEOUT.as_secs())));
        let error = sent.clone().unwrap_or_else(Some);
        if let Some(error) = &error {
            tracing::warn!(channel = self.name, error, "sending to a channel failed");
        }
        service.report(replica, error).await;
        sent
    }

    async fn transmit(
        &self,
        replica: &Replica,
        message: &Message,
    ) -> Result<Option<String>, String> {
        match &self.settings.target {
            ChannelTarget::Webhook { url } => {
                webhook::post(url, self.format(), message).await.map(|()| None)
            }
            ChannelTarget::Heartbeat { url } => webhook::get(url).await.map(|()| None),
            ChannelTarget::Email { url, from, to } => {
                let own = replica.get(Id::<Server>::from_uuid(replica.me().0));
                let own_url = own.map(|own| own.http.clone()).unwrap_or_default();
                mail::send(url, from, to, &own_url, message, Instant::now() + RECIPIENT_TIMEOUT)
                    .await
            }
        }
    }
}

fn location(name: &str) -> SecretLocation<'_> {
    SecretLocation { doc: Notifications::id().into(), field: name }
}
