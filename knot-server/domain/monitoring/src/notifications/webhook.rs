//! Sends messages over HTTP, in the formats that chat services accept.

use knot_api::WebhookFormat;
use reqwest::{Method, Response, StatusCode, Url};
use serde_json::{Value, json};

use super::Message;
use crate::outbound;

/// Maximum length of a text for a chat, in bytes. Google Chat has the lowest limit, at 4,096.
const MAX_TEXT: usize = 3_900;
/// How many bytes of a refusal to read.
const MAX_REFUSAL: usize = 4_096;
/// Minimum length of a part of a URL that may be a secret.
const MIN_SECRET: usize = 6;

/// The URL of a webhook or heartbeat is invalid.
#[derive(Debug, thiserror::Error)]
#[error("invalid URL: expected https://HOST/PATH or http://HOST/PATH")]
pub struct InvalidUrl;

pub(super) fn parse(url: &str) -> Result<Url, InvalidUrl> {
    Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https")).ok_or(InvalidUrl)
}

/// Returns the format of the service that a URL belongs to.
pub(super) fn format_of(url: &Url) -> WebhookFormat {
    const TEAMS: [&str; 3] = [".api.powerplatform.com", ".logic.azure.com", ".webhook.office.com"];
    match url.host_str().unwrap_or_default() {
        "hooks.slack.com" => WebhookFormat::Slack,
        "chat.googleapis.com" => WebhookFormat::GoogleChat,
        host if TEAMS.iter().any(|domain| host.ends_with(domain)) => WebhookFormat::Teams,
        _ => WebhookFormat::Knot,
    }
}

/// Posts a message. The error has the cause, without the URL.
pub(super) async fn post(
    url: &str,
    format: WebhookFormat,
    message: &Message,
) -> Result<(), String> {
    call(Method::POST, url, Some(body(format, message))).await
}

/// Sends a heartbeat. The error has the cause, without the URL.
pub(super) async fn get(url: &str) -> Result<(), String> {
    call(Method::GET, url, None).await
}

async fn call(method: Method, url: &str, body: Option<Value>) -> Result<(), String> {
    let url = parse(url).map_err(|error| error.to_string())?;
    let sent = async {
        let request = outbound::client(&url).build()?.request(method, url.clone());
        match &body {
            Some(body) => request.json(body).send().await,
            None => request.send().await,
        }
    };
    let response =
        sent.await.map_err(|error| outbound::no_response(url.as_str(), &error.without_url()))?;
    let status = response.status();
    if status.is_success() {
        return Ok(());
    }
    let cause = outbound::refusal_of(
        url.as_str(),
        status,
        &without_secrets(start_of(response).await, &url),
    );
    Err(match status {
        StatusCode::BAD_REQUEST if body.is_some() => {
            format!("{cause}; check that `--format` fits the service")
        }
        _ if status.is_redirection() => format!("{cause}; use the URL that it redirects to"),
        _ => cause,
    })
}

async fn start_of(mut response: Response) -> String {
    let mut body = Vec::new();
    while body.len() < MAX_REFUSAL
        && let Ok(Some(chunk)) = response.chunk().await
    {
        body.extend_from_slice(&chunk);
    }
    String::from_utf8_lossy(&body).into_owned()
}

/// Hides the parts of a URL, which many error pages repeat.
fn without_secrets(text: String, url: &Url) -> String {
    let written = [url.path(), url.query().unwrap_or_default(), url.password().unwrap_or_default()];
    let written = written.into_iter().flat_map(|part| part.split(['/', '&', '=']));
    let decoded =
        |part| percent_encoding::percent_decode_str(part).decode_utf8_lossy().into_owned();
    let parts = written.flat_map(|part| [part.to_owned(), decoded(part)]);
    parts
        .filter(|part| part.len() >= MIN_SECRET)
        .fold(text, |text, part| text.replace(&part, "***"))
}

fn body(format: WebhookFormat, message: &Message) -> Value {
    match format {
        WebhookFormat::Knot => json!(message),
        WebhookFormat::Slack => {
            let text = shortened(&message.text);
            json!({"text": text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")})
        }
        WebhookFormat::GoogleChat => json!({"text": shortened(&message.text)}),
        WebhookFormat::Teams => json!({
            "type": "message",
            "attachments": [{
                "contentType": "application/vnd.microsoft.card.adaptive",
                "contentUrl": null,
                "content": card(&shortened(&message.text)),
            }],
        }),
    }
}

/// Returns an Adaptive Card with a block for each line, because Teams ignores single line breaks.
///
/// A workflow of Teams accepts a request before it reads the card. So only the chat shows that a message has arrived.
fn card(text: &str) -> Value {
    let lines = text.lines().filter(|line| !line.is_empty());
    let blocks: Vec<_> =
        lines.map(|line| json!({"type": "TextBlock", "text": line, "wrap": true})).collect();
    json!({
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.2",
        "body": blocks,
    })
}

fn shortened(text: &str) -> String {
    if text.len() <= MAX_TEXT {
        return text.to_owned();
    }
    let start = text.get(..text.floor_char_boundary(MAX_TEXT)).unwrap_or_default();
    format!("{start}…\n\nRun `knot-server doctor` to see all problems.")
}

#[cfg(test)]
mod tests {
    use super::{WebhookFormat::*, *};

    #[test]
    fn the_host_chooses_the_format() {
        for (host, expected) in [
            ("hooks.slack.com", Slack),
            ("chat.googleapis.com", GoogleChat),
            ("default1.2b.environment.api.powerplatform.com:443", Teams),
            ("prod-1.westeurope.logic.azure.com", Teams),
            ("hooks.slack.com.example.org", Knot),
        ] {
            assert_eq!(
                format_of(&parse(&format!("https://{host}/x")).unwrap()),
                expected,
                "{host}"
            );
        }
    }

    #[test]
    fn a_long_text_fits_into_a_chat() {
        let body = body(GoogleChat, &Message::plain("alpha", &"€".repeat(30_000)));
        let text = body["text"].as_str().unwrap();
        assert!(text.len() <= 4_096 && text.starts_with("€€") && text.contains("doctor"));
    }
}
