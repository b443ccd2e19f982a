//! The tool that reads a page from a port of a space, and returns the port's URL.

use std::time::Duration;

use futures_util::{SinkExt as _, StreamExt as _};
use knot_api::ports::Ports;
use knot_api::routes;
use serde_json::json;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::{Message, protocol::frame::coding::CloseCode};

use super::{
    call::{Answer, Call, IMAGE, repeat, with},
    content::{self, MAX_IMAGE},
    excerpt::Excerpt,
};
use crate::{access, client::Liveness, failure::Failure, ports::number_of, websocket};

/// How long a program may take to send its page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(20);
/// The size from which the rest of a page is not read, in bytes.
const MAX_PAGE: usize = 4 << 20;

pub(super) async fn read(call: &Call<'_>) -> Answer {
    let port = call.arguments.number("port").and_then(|port| u16::try_from(port).ok());
    let mut port = port.unwrap_or_default();
    if let Some(service) = call.arguments.given("service") {
        port = number_of(call.client, call.space(), &service, port).await?;
    }
    let port = port.to_string();
    let path = call.arguments.text("path").trim_start_matches('/');
    if !path.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(Failure::usage(
            "invalid argument `path`: write spaces and other such characters as %20",
        ));
    }
    let open = async || {
        websocket::open(
            call.client,
            &routes::CONNECT_TO_PORT.at([call.space()]),
            &[("port", &port)],
            Liveness::Silent,
        )
        .await
    };
    let (mut socket, mut response) = (call.enter(open).await?, Vec::new());
    let mut reason = None::<String>;
    let exchange = async {
        // With this version, the response ends with the connection, and has no chunks.
        let request =
            format!("GET /{path} HTTP/1.0\r\nHost: localhost:{port}\r\nAccept: */*\r\n\r\n");
        socket.send(Message::binary(request)).await.ok()?;
        while response.len() < MAX_PAGE {
            match socket.next().await?.ok()? {
                Message::Binary(data) => response.extend(data),
                Message::Close(Some(frame)) if frame.code != CloseCode::Normal => {
                    reason = Some(frame.reason.to_string());
                    return None;
                }
                Message::Text(_) | Message::Close(_) => return Some(()),
                _ => {}
            }
        }
        None
    };
    let is_whole = timeout(PAGE_TIMEOUT, exchange).await == Ok(Some(()));
    if reason.is_some() {
        access::check(call.client, call.space(), reason.as_deref()).await?;
    }
    let (head, page) = response
        .split_at(response.windows(4).position(|end| end == b"\r\n\r\n").map_or(0, |at| at + 4));
    let (mut headers, mut body) = (Excerpt::default(), Excerpt::default());
    headers.add(head);
    let (image, next) = match content::image_type(page) {
        Some(media_type) if is_whole && page.len() <= MAX_IMAGE => {
            (Some(content::image(media_type, page)), None)
        }
        None if !page.contains(&0) => {
            body.add(page);
            (None, None)
        }
        _ => (None, Some("The body is neither text nor a small image. Save it with run_command.")),
    };
    let headers = headers.text();
    let status = headers
        .strip_prefix("HTTP/")
        .and_then(|rest| rest.split_whitespace().nth(1)?.parse::<u16>().ok());
    let status = status.ok_or_else(|| {
        let cause = reason.map(|reason| format!(" ({reason})")).unwrap_or_default();
        Failure::operation(format!(
            "port {port} has sent no HTTP response{cause}: talk to it with run_command instead"
        ))
    })?;
    let ports: Ports =
        repeat(async || call.client.get(&routes::LIST_PORTS.at([call.space()])).await).await?.value;
    let named =
        ports.ports.into_iter().find(|one| one.number.to_string() == port).and_then(|one| one.url);
    let answer = json!({
        "url": named.or_else(|| Some(ports.any_url?.replace("PORT", &port))),
        "status": status,
        "headers": Vec::from_iter(headers.trim_end().lines().skip(1)),
        "body": body.text(),
        "cut": body.is_cut() || !is_whole || next.is_some(),
    });
    Ok(with(answer, [(IMAGE, image.unwrap_or_default()), ("next", json!(next))]))
}
