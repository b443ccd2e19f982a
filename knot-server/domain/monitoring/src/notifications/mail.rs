//! Sends messages over SMTP.

use futures_util::future::join_all;
use lettre::{
    AsyncSmtpTransport, AsyncTransport as _, Tokio1Executor,
    address::Envelope,
    message::{Mailbox, header::ContentType},
    transport::smtp::{
        AsyncSmtpTransportBuilder,
        client::{Certificate, Tls, TlsParameters},
        extension::ClientId,
    },
};
use tokio::time::{Instant, timeout_at};
use url::{Host, Url};
use uuid::Uuid;

use super::Message;
use crate::outbound;

/// Maximum number of recipients of an email.
const MAX_RECIPIENTS: usize = 20;
/// Maximum number of connections to the mail server for one message.
const MAX_CONNECTIONS: usize = 4;

/// The settings for emails are invalid.
#[derive(Debug, thiserror::Error)]
pub enum InvalidMail {
    #[error(
        "invalid mail server: expected smtps://USER:PASSWORD@HOST, or smtp://HOST:PORT; in a password, \
         write %2F, %3F, %23 and %25 for /, ?, # and %"
    )]
    Server,
    #[error("cannot set up TLS: {0}")]
    Tls(String),
    #[error("the password would be sent unencrypted: use smtps://, or add ?tls=required")]
    PlainPassword,
    #[error("invalid email address `{0}`: expected NAME@DOMAIN")]
    Address(String),
    #[error("invalid recipients: expected 1 to {MAX_RECIPIENTS} addresses")]
    Recipients,
}

/// Validates the settings of a new channel.
pub(super) fn check(url: &str, from: &str, to: &[String]) -> Result<(), InvalidMail> {
    let (url, _) = server(url)?;
    // The password has ended the host too early, as in `smtps://user:123/abc@host`.
    if url[url::Position::BeforePath..].contains('@') {
        return Err(InvalidMail::Server);
    }
    email(&mailbox(from)?, to, &Message::default()).map(drop)
}

/// Sends a message. `own_url` is this server's public URL. The error has the cause.
///
/// If only some recipients have got the message by `deadline`, returns why the others have not.
pub(super) async fn send(
    url: &str,
    from: &str,
    to: &[String],
    own_url: &str,
    message: &Message,
    deadline: Instant,
) -> Result<Option<String>, String> {
    let prepare = || {
        let ((url, mut server), from) = (server(url)?, mailbox(from)?);
        // Otherwise the path is the name to greet with.
        if url.path().len() <= 1 {
            server = server.hello_name(ClientId::Domain(greeting(own_url, &from)));
        }
        Ok::<_, InvalidMail>((server.build::<Tokio1Executor>(), email(&from, to, message)?))
    };
    let (server, email) = prepare().map_err(|error| error.to_string())?;
    let (envelope, bytes) = (email.envelope(), email.formatted());
    let Err(error) = server.send_raw(envelope, &bytes).await else { return Ok(None) };
    let is_refused = error.is_permanent() || error.is_transient() || error.is_client();
    // A wrong password must not be tried for each recipient.
    if is_refused && to.len() > 1 && server.test_connection().await.is_ok() {
        return send_to_each(&server, envelope, &bytes, deadline).await;
    }
    Err(explain(&error))
}

/// Sends an email to each recipient separately, because lettre gives up at the first one that is refused.
async fn send_to_each(
    server: &AsyncSmtpTransport<Tokio1Executor>,
    all: &Envelope,
    bytes: &[u8],
    deadline: Instant,
) -> Result<Option<String>, String> {
    let mut failures = Vec::new();
    for recipients in all.to().chunks(MAX_CONNECTIONS) {
        let mut attempts = Vec::new();
        for to in recipients {
            attempts.push(async move {
                let cause = match Envelope::new(all.from().cloned(), vec![to.clone()]) {
                    Ok(one) => match timeout_at(deadline, server.send_raw(&one, bytes)).await {
                        Ok(sent) => explain(&sent.err()?),
                        Err(_) => "no response in time".to_owned(),
                    },
                    Err(error) => error.to_string(),
                };
                Some(format!("{to}: {cause}"))
            });
        }
        failures.extend(join_all(attempts).await.into_iter().flatten());
    }
    let (causes, total) = (failures.join("; "), all.to().len());
    match failures.len() {
        0 => Ok(None),
        count if count == total => Err(causes),
        count => {
            Ok(Some(format!("sent to only {} of {total} recipients: {causes}", total - count)))
        }
    }
}

fn explain(error: &lettre::transport::smtp::Error) -> String {
    let cause = outbound::describe(error);
    match cause.contains("EHLO") || cause.contains("HELO") {
        true => format!("{cause}; to greet with another name, end the URL's host with /NAME"),
        false => cause,
    }
}

/// Returns the host of this server's URL if it is a complete name, or else the sender's domain. Relays
/// refuse `localhost`, and many refuse addresses.
fn greeting(own_url: &str, from: &Mailbox) -> String {
    match Url::parse(own_url).ok().as_ref().and_then(Url::host) {
        Some(Host::Domain(name)) if name.contains('.') && !name.ends_with(".localhost") => {
            name.to_owned()
        }
        _ => domain(from),
    }
}

/// Returns the domain of an address, in ASCII.
fn domain(address: &Mailbox) -> String {
    let domain = address.email.domain();
    Host::parse(domain).map_or_else(|_| domain.to_owned(), |host| host.to_string())
}

fn server(text: &str) -> Result<(Url, AsyncSmtpTransportBuilder), InvalidMail> {
    let url = Url::parse(text).map_err(|_| InvalidMail::Server)?;
    let is_encrypted = url.scheme() == "smtps" || url.query() == Some("tls=required");
    if url.password().is_some() && !is_encrypted {
        return Err(InvalidMail::PlainPassword);
    }
    match AsyncSmtpTransport::<Tokio1Executor>::from_url(text)
        .and_then(|server| with_authorities(server, &url))
    {
        Ok(server) => Ok((url, server)),
        Err(error) if error.is_tls() => Err(InvalidMail::Tls(outbound::describe(&error))),
        Err(_) => Err(InvalidMail::Server),
    }
}

/// Adds the CAs of `outbound.ca_file`, and keeps the kind of TLS that the URL asks for.
fn with_authorities(
    server: AsyncSmtpTransportBuilder,
    url: &Url,
) -> Result<AsyncSmtpTransportBuilder, lettre::transport::smtp::Error> {
    let settings = knot_input::outbound::current();
    let asked = url.query_pairs().find(|(key, _)| key == "tls").map(|(_, value)| value);
    let kind: fn(TlsParameters) -> Tls = match asked.as_deref() {
        _ if settings.authorities.is_empty() => return Ok(server),
        _ if url.scheme() == "smtps" => Tls::Wrapper,
        Some("opportunistic") => Tls::Opportunistic,
        Some(_) => Tls::Required,
        None => return Ok(server),
    };
    let further = Certificate::from_pem(settings.authorities.as_bytes())?;
    let parameters = TlsParameters::builder(url.host_str().unwrap_or_default().to_owned());
    Ok(server.tls(kind(parameters.add_root_certificate(further).build()?)))
}

fn mailbox(address: &str) -> Result<Mailbox, InvalidMail> {
    address.parse().map_err(|_| InvalidMail::Address(address.to_owned()))
}

fn email(from: &Mailbox, to: &[String], message: &Message) -> Result<lettre::Message, InvalidMail> {
    if to.len() > MAX_RECIPIENTS {
        return Err(InvalidMail::Recipients);
    }
    let id = format!("<{}@{}>", Uuid::new_v4().simple(), domain(from));
    let mut email = lettre::Message::builder().from(from.clone()).message_id(Some(id));
    for recipient in to {
        email = email.to(mailbox(recipient)?);
    }
    let email = email.subject(&message.subject).header(ContentType::TEXT_PLAIN);
    email.body(message.text.clone()).map_err(|_| InvalidMail::Recipients)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_greeting_is_always_a_complete_name() {
        let from = mailbox("Alarms <knot@example.org>").unwrap();
        assert_eq!(greeting("https://knot.example.net:8443/", &from), "knot.example.net");
        for url in ["http://localhost:3000", "http://athens", "http://10.0.0.1", "http://[::1]", ""]
        {
            assert_eq!(greeting(url, &from), "example.org", "{url}");
        }
    }
}
