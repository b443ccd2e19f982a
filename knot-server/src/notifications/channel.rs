//! Channels: their sealed settings, and sending a message over HTTP or SMTP.

use std::{error::Error, time::Duration};

use knot_api::{ChannelTarget, Delivery, SetChannel};
use knot_core::{
    id::{DocId, Id, Kind},
    model::Notifications,
    secrets::{Keyring, SealError, Sealed, SecretLocation},
};
use lettre::{
    AsyncSmtpTransport, AsyncTransport as _, Tokio1Executor,
    message::{Mailbox, header::ContentType},
};
use reqwest::{Method, RequestBuilder, Url, redirect};

use super::Message;

/// How long a channel may take to accept a message.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a problem must last by default. A restart of a server is shorter.
const DEFAULT_DELAY: Duration = Duration::from_secs(60);
/// Maximum number of recipients of an email.
const MAX_RECIPIENTS: usize = 20;

type Smtp = AsyncSmtpTransport<Tokio1Executor>;
type SendError = Box<dyn Error + Send + Sync>;

/// A receiver of alarms and messages, or of heartbeats.
#[derive(Clone, Debug)]
pub(crate) struct Channel {
    pub(crate) name: String,
    settings: SetChannel,
}

/// The settings of a channel are invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidChannel {
    #[error("invalid URL: expected https://HOST/PATH or http://HOST/PATH")]
    Url,
    #[error("invalid mail server: expected smtps://USER:PASSWORD@HOST, or smtp://HOST:PORT")]
    MailServer,
    #[error("the password would be sent unencrypted: use smtps://, or add ?tls=required")]
    PlainPassword,
    #[error("invalid email address `{0}`: expected NAME@DOMAIN")]
    Address(String),
    #[error("invalid recipients: expected 1 to {MAX_RECIPIENTS} addresses")]
    Recipients,
}

impl Channel {
    /// Validates the settings of a new channel.
    pub(crate) fn new(name: String, settings: SetChannel) -> Result<Self, InvalidChannel> {
        match &settings.target {
            ChannelTarget::Webhook { url } | ChannelTarget::Heartbeat { url } => {
                http_url(url)?;
            }
            ChannelTarget::Email { url, from, to } => {
                mail_server(url)?;
                email(from, to, &Message::default())?;
            }
        }
        Ok(Self { name, settings })
    }

    /// Returns the channels of the cluster that this server can read.
    pub(crate) fn all(keyring: &Keyring) -> Vec<Self> {
        let open = |(name, sealed): (&String, &Sealed)| {
            let json = keyring.open(location(name), sealed).ok()?;
            Some(Self { name: name.clone(), settings: serde_json::from_slice(json.expose()).ok()? })
        };
        let stored = keyring.replica().get(Notifications::id());
        stored.iter().flat_map(|stored| &stored.channels).filter_map(open).collect()
    }

    /// Returns the settings as the document stores them.
    pub(crate) fn seal(&self, keyring: &Keyring) -> Result<Sealed, SealError> {
        keyring.seal(location(&self.name), serde_json::json!(self.settings).to_string().as_bytes())
    }

    /// Returns the subject of the records about the alarms that the channel has received.
    pub(crate) fn ledger_subject(&self) -> DocId {
        let id = Id::<()>::from_natural_key(&[self.name.as_bytes()]);
        DocId { kind: Kind::new("alarms"), uuid: id.uuid() }
    }

    pub(crate) fn is_heartbeat(&self) -> bool {
        matches!(self.settings.target, ChannelTarget::Heartbeat { .. })
    }

    /// Returns how long a problem or its end must last before the channel learns of it.
    pub(crate) fn delay(&self) -> Duration {
        self.settings.delay.map_or(DEFAULT_DELAY, |seconds| Duration::from_secs(seconds.into()))
    }

    /// Returns the channel without its secrets.
    pub(crate) fn to_api(&self) -> knot_api::Channel {
        let host = |url| Some(Url::parse(url).ok()?.host_str()?.to_owned());
        let to = match &self.settings.target {
            ChannelTarget::Webhook { url } | ChannelTarget::Heartbeat { url } => {
                host(url).unwrap_or_default()
            }
            ChannelTarget::Email { to, .. } => to.join(", "),
        };
        let kind = self.settings.target.kind().to_owned();
        knot_api::Channel { name: self.name.clone(), kind, to, delay: self.delay().as_secs() }
    }

    /// Tries once to send a message, and logs a failure. A heartbeat has no content.
    pub(crate) async fn send(&self, message: &Message) -> Delivery {
        let error = match tokio::time::timeout(SEND_TIMEOUT, self.transmit(message)).await {
            Ok(sent) => sent.err().map(|error| root_cause(&*error)),
            Err(_) => Some(format!("no response within {} s", SEND_TIMEOUT.as_secs())),
        };
        if let Some(error) = &error {
            tracing::warn!(channel = self.name, error, "sending to a channel failed");
        }
        Delivery { channel: self.name.clone(), error }
    }

    async fn transmit(&self, message: &Message) -> Result<(), SendError> {
        match &self.settings.target {
            ChannelTarget::Webhook { url } => call(request(Method::POST, url)?.json(message)).await,
            ChannelTarget::Heartbeat { url } => call(request(Method::GET, url)?).await,
            ChannelTarget::Email { url, from, to } => {
                mail_server(url)?.send(email(from, to, message)?).await?;
                Ok(())
            }
        }
    }
}

fn location(name: &str) -> SecretLocation<'_> {
    SecretLocation { doc: Notifications::id().into(), field: name }
}

fn root_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

fn http_url(url: &str) -> Result<Url, InvalidChannel> {
    Url::parse(url)
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https"))
        .ok_or(InvalidChannel::Url)
}

fn request(method: Method, url: &str) -> Result<RequestBuilder, SendError> {
    let url = http_url(url)?;
    let mut client = reqwest::Client::builder().redirect(redirect::Policy::none());
    if url.scheme() == "http" {
        // The machine may have no CA certificates.
        client = client.tls_certs_only([]);
    }
    Ok(client.build()?.request(method, url))
}

async fn call(request: RequestBuilder) -> Result<(), SendError> {
    match request.send().await.map_err(reqwest::Error::without_url)?.status() {
        status if status.is_success() => Ok(()),
        status => Err(format!("the response was {status}").into()),
    }
}

fn mail_server(text: &str) -> Result<Smtp, InvalidChannel> {
    let url = Url::parse(text).map_err(|_| InvalidChannel::MailServer)?;
    let is_encrypted = url.scheme() == "smtps" || url.query() == Some("tls=required");
    if url.password().is_some() && !is_encrypted {
        return Err(InvalidChannel::PlainPassword);
    }
    Ok(Smtp::from_url(text).map_err(|_| InvalidChannel::MailServer)?.build())
}

fn email(from: &str, to: &[String], message: &Message) -> Result<lettre::Message, InvalidChannel> {
    if to.len() > MAX_RECIPIENTS {
        return Err(InvalidChannel::Recipients);
    }
    let mailbox =
        |text: &str| text.parse::<Mailbox>().map_err(|_| InvalidChannel::Address(text.to_owned()));
    let mut email = lettre::Message::builder().from(mailbox(from)?).message_id(None);
    for recipient in to {
        email = email.to(mailbox(recipient)?);
    }
    let email = email.subject(&message.subject).header(ContentType::TEXT_PLAIN);
    email.body(message.text.clone()).map_err(|_| InvalidChannel::Recipients)
}
