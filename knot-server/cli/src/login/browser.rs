//! `knot login --browser`: a page asks for the user's consent, and returns a code for an API token.
//!
//! A browser on this machine sends the code to a port on loopback. A browser elsewhere shows it, and the
//! user pastes it. Only this process can use the code, since only it knows the verifier.

use std::io::{self, BufRead as _, Read as _};
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};
use std::time::Duration;

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use knot_api::{ApproveCommand, CommandToken, RedeemCommandCode, routes};
use knot_protocol::backoff::Failures;
use reqwest::Url;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::address::Address;
use crate::client::{Body, Client};
use crate::context::variable;
use crate::failure::Failure;

/// How long the user may take.
const CONSENT_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// How long a browser may take to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of connections to read at a time. Browsers open some that they never use.
const MAX_CONNECTIONS: usize = 16;
/// Maximum length of a request or a pasted line, in bytes. Requests carry all cookies of 127.0.0.1.
const MAX_INPUT_LEN: u64 = 64 << 10;

/// Sends the user to the server's page, and returns the API token that the user approves there.
pub(super) async fn request_token(
    client: &Client,
    address: &Address,
    name: &str,
) -> Result<String, Failure> {
    check_server(client).await?;
    let verifier = hex::encode(rand::random::<[u8; 32]>());
    let mut link = address.page("/sign-in/command");
    let challenge = ApproveCommand::challenge_for(&verifier);
    link.query_pairs_mut().append_pair("name", name).append_pair("challenge", &challenge);
    let failed = |error| Failure::local(format!("cannot listen on loopback: {error}"));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(failed)?;
    let port = listener.local_addr().map_err(failed)?.port();
    match open_browser(&format!("{link}&port={port}")) {
        true => eprintln!("Continue in your browser. If none has opened, open this link:"),
        false => eprintln!("Open this link in a browser, on any computer:"),
    }
    eprintln!("{link}\nIf the page shows a code, paste it here and press Enter.");
    let redeem = async |code: String| {
        let request = RedeemCommandCode { code, verifier: verifier.clone() };
        let target = routes::REDEEM_CODE.at([]);
        let response = client.send::<CommandToken, _>(&target, Body::Json(&request));
        response.await.map(|response| response.value.token)
    };
    timeout(CONSENT_TIMEOUT, first_valid(&listener, redeem)).await.map_err(|_| {
        Failure::timed_out("no code has arrived within 10 minutes: run `knot login` again")
    })
}

/// Fails unless the server responds, before the user opens a browser.
async fn check_server(client: &Client) -> Result<(), Failure> {
    match client.probe(&routes::REDEEM_CODE.at([])).await {
        Err(failure) if !failure.has_code("method_not_allowed") => Err(failure),
        _ => Ok(()),
    }
}

/// Returns the token of the first code that the server accepts. Any program on this machine can send
/// one, so a wrong code does not end the wait.
async fn first_valid(
    listener: &TcpListener,
    redeem: impl AsyncFn(String) -> Result<String, Failure>,
) -> String {
    let (mut pasted, mut requests) = (pasted_lines(), FuturesUnordered::new());
    let mut failures = Failures::default();
    loop {
        let (code, browser) = tokio::select! {
            Some(line) = pasted.recv() => (line, None),
            Some(read) = requests.next() => match read {
                Ok(Some((code, stream))) => (code, Some(stream)),
                _ => continue,
            },
            accepted = listener.accept(), if requests.len() < MAX_CONNECTIONS => {
                match accepted {
                    Ok((stream, _)) => requests.push(timeout(REQUEST_TIMEOUT, read_code(stream))),
                    Err(error) => failures.pause(|| eprintln!("knot: cannot accept the browser: {error}")).await,
                }
                continue;
            }
        };
        let token = redeem(code).await;
        if let Some(stream) = browser {
            respond(stream, token.is_ok()).await;
        }
        match token {
            Ok(token) => return token,
            Err(failure) => eprintln!("knot: {failure}"),
        }
    }
}

/// Returns the lines of stdin that are not empty.
fn pasted_lines() -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel(1);
    std::thread::spawn(move || {
        let lines = io::stdin().lock().take(MAX_INPUT_LEN).lines().map_while(Result::ok);
        let mut codes = lines.map(|line| line.trim().to_owned()).filter(|line| !line.is_empty());
        codes.try_for_each(|code| sender.blocking_send(code))
    });
    receiver
}

/// Reads a request, and returns the code in its query.
async fn read_code(mut stream: TcpStream) -> Option<(String, TcpStream)> {
    let mut lines = BufReader::new((&mut stream).take(MAX_INPUT_LEN)).lines();
    let request = lines.next_line().await.ok()??;
    // Closing a connection with unread data would discard the response.
    while !lines.next_line().await.ok()??.is_empty() {}
    let target = request.strip_prefix("GET ")?.split(' ').next()?;
    let url = Url::parse("http://localhost").ok()?.join(target).ok()?;
    let (_, code) = url.query_pairs().find(|(name, _)| name == "code")?;
    Some((code.into_owned(), stream))
}

async fn respond(mut stream: TcpStream, is_valid: bool) {
    let (status, text) = match is_valid {
        true => ("200 OK", "The knot command is signed in. You can close this tab."),
        false => ("400 Bad Request", "The knot command is not signed in. See your terminal."),
    };
    let page = format!(
        "<!doctype html><html lang=en><meta name=color-scheme content='light dark'><title>knot</title>\
         <p style='margin: 20vh 1rem; text-align: center; font: 1.25rem system-ui'>{text}</p>"
    );
    let response = format!(
        "HTTP/1.1 {status}\r\ncontent-type: text/html; charset=utf-8\r\ncache-control: no-store\r\n\
         connection: close\r\ncontent-length: {}\r\n\r\n{page}",
        page.len()
    );
    // The user may have closed the tab.
    timeout(REQUEST_TIMEOUT, stream.write_all(response.as_bytes())).await.ok();
}

/// Opens a URL in the browser of this machine. Returns whether there is one.
/// The variable `BROWSER` names the program to try first.
pub(crate) fn open_browser(url: &str) -> bool {
    let has_display =
        ["DISPLAY", "WAYLAND_DISPLAY"].into_iter().any(|name| variable(name).is_some());
    let programs = [
        variable("BROWSER"),
        cfg!(target_os = "macos").then(|| "open".to_owned()),
        variable("WSL_DISTRO_NAME").map(|_| "wslview".to_owned()),
        has_display.then(|| "xdg-open".to_owned()),
    ];
    programs.into_iter().flatten().any(|program| {
        let mut browser = Command::new(program);
        browser.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        browser.spawn().is_ok()
    })
}
