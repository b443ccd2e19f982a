//! Passes a request on to the company's proxy.
//!
//! The space never talks to that proxy itself: it could ask for another host, or read the password in an error page.

use std::{io, net::SocketAddr, time::Duration};

use knot_input::{address::HostPort, outbound::Proxy};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use crate::request::MAX_HEADERS;

/// Maximum size of the head of a response, in bytes.
const MAX_HEAD: usize = 64 << 10;
/// Maximum number of responses with a status below 200.
const MAX_INTERIM: usize = 8;
/// How long the proxy may take to open a tunnel.
const TUNNEL_TIMEOUT: Duration = Duration::from_secs(60);
/// The methods that can have a body. `TRACE` is not allowed at all, because it returns the password.
const WITH_BODY: [&str; 4] = ["POST", "PUT", "PATCH", "DELETE"];
/// The other methods that are allowed.
const WITHOUT_BODY: [&str; 3] = ["GET", "HEAD", "OPTIONS"];
/// The headers that remain of a response with an error.
const KEPT_HEADERS: [&str; 3] = ["www-authenticate", "retry-after", "content-range"];

/// One plain HTTP request for the proxy.
pub(crate) struct Plain {
    /// The head, and the beginning of the body.
    first: Vec<u8>,
    /// The length of the rest of the body, in bytes.
    left: u64,
}

fn login(proxy: &Proxy) -> String {
    let header = proxy.authorization().map(|value| format!("Proxy-Authorization: {value}\r\n"));
    header.unwrap_or_default()
}

/// Asks the proxy for a tunnel to a host, or to the `checked` address of that host.
pub(crate) async fn open_tunnel(
    outer: &mut TcpStream,
    proxy: &Proxy,
    to: &HostPort,
    checked: Option<SocketAddr>,
) -> Result<(), String> {
    let target = checked.map_or_else(|| to.to_string(), |address| address.to_string());
    let head = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{}\r\n", login(proxy));
    let asked = async {
        outer.write_all(head.as_bytes()).await?;
        read_response(outer).await
    };
    match timeout(TUNNEL_TIMEOUT, asked).await {
        Ok(Ok((200..300, _))) => Ok(()),
        Ok(Ok((407, _))) => Err("it asks for another user or password".to_owned()),
        Ok(Ok((status, _))) => Err(format!("it has answered with status {status}")),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no response within {} s", TUNNEL_TIMEOUT.as_secs())),
    }
}

impl Plain {
    /// Converts the bytes that the destination would get first. Returns `None` if the end of the request is not
    /// certain, or its method is not allowed.
    pub(crate) fn new(bytes: &[u8], to: &HostPort, proxy: &Proxy) -> Option<Self> {
        let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
        let mut head = httparse::Request::new(&mut headers);
        let httparse::Status::Complete(end) = head.parse(bytes).ok()? else { return None };
        let (method, path, version) = (head.method?, head.path?, head.version?);
        let line = format!("{method} http://{to}{path} HTTP/1.{version}");
        let mut first = format!("{line}\r\nConnection: close\r\n{}", login(proxy)).into_bytes();
        let mut length = None;
        for header in &*head.headers {
            match &*header.name.to_ascii_lowercase() {
                "content-length"
                    if length.is_none() && header.value.iter().all(u8::is_ascii_digit) =>
                {
                    length = Some(str::from_utf8(header.value).ok()?.parse::<usize>().ok()?);
                }
                "content-length" | "transfer-encoding" => return None,
                "connection" | "expect" | "max-forwards" | "upgrade" => continue,
                _ => {}
            }
            first.extend([header.name.as_bytes(), b": ", header.value, b"\r\n"].concat());
        }
        let (length, rest) = (length.unwrap_or(0), bytes.get(end..)?);
        let body = rest.get(..length).unwrap_or(rest);
        first.extend([b"\r\n", body].concat());
        let is_allowed =
            WITH_BODY.contains(&method) || (length == 0 && WITHOUT_BODY.contains(&method));
        is_allowed.then_some(Self { first, left: (length - body.len()) as u64 })
    }

    /// Sends the request and nothing after it, and returns the response to the program.
    pub(crate) async fn exchange(
        &self,
        inner: &mut TcpStream,
        outer: &mut TcpStream,
    ) -> io::Result<()> {
        let ((mut from_inner, mut to_inner), (mut from_outer, mut to_outer)) =
            (inner.split(), outer.split());
        let sent = async {
            to_outer.write_all(&self.first).await?;
            // The response can come before the end of the body.
            let _ = tokio::io::copy(&mut (&mut from_inner).take(self.left), &mut to_outer).await;
            tokio::io::copy(&mut from_inner, &mut tokio::io::sink()).await
        };
        tokio::try_join!(sent, return_response(&mut from_outer, &mut to_inner)).map(drop)
    }
}

async fn return_response(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
) -> io::Result<()> {
    let (status, head) = read_response(from).await?;
    if status < 400 {
        to.write_all(&head).await?;
        tokio::io::copy(from, to).await?;
    } else {
        let head = String::from_utf8_lossy(&head);
        let mut reply = format!("HTTP/1.1 {status} From the host or the company's proxy\r\n");
        for (name, value) in head.lines().filter_map(|line| line.split_once(':')) {
            if KEPT_HEADERS.contains(&&*name.to_ascii_lowercase()) {
                reply.extend([name, ":", value, "\r\n"]);
            }
        }
        reply += "Content-Length: 0\r\nConnection: close\r\n\r\n";
        to.write_all(reply.as_bytes()).await?;
    }
    to.shutdown().await
}

/// Returns the status and the head of the final response. Reads no byte after it.
async fn read_response(from: &mut (impl AsyncRead + Unpin)) -> io::Result<(u16, Vec<u8>)> {
    let invalid = || io::Error::other("its response is not valid HTTP");
    for _ in 0..MAX_INTERIM {
        let mut head = Vec::new();
        while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
            if head.len() >= MAX_HEAD {
                return Err(invalid());
            }
            head.push(from.read_u8().await?);
        }
        let word = head.split(u8::is_ascii_whitespace).nth(1).unwrap_or_default();
        let status: u16 = String::from_utf8_lossy(word).parse().map_err(|_| invalid())?;
        if status >= 200 {
            return Ok((status, head));
        }
    }
    Err(invalid())
}

#[cfg(test)]
mod tests {
    use knot_input::outgoing::destination;
    use tokio::net::TcpListener;

    use super::*;

    const LOGIN: &str = "Proxy-Authorization: Basic YTpi\r\n";

    fn proxy() -> Proxy {
        Proxy::parse("http://a:b@proxy.example:3128").unwrap()
    }

    fn plain(request: &str) -> Option<Plain> {
        Plain::new(request.as_bytes(), &destination("git.example", 80).unwrap(), &proxy())
    }

    /// Returns both ends of a connection. The second one has sent a text.
    async fn connection(text: &str) -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut other = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        other.write_all(text.as_bytes()).await.unwrap();
        other.shutdown().await.unwrap();
        (listener.accept().await.unwrap().0, other)
    }

    async fn received(mut stream: TcpStream) -> String {
        let mut text = String::new();
        stream.read_to_string(&mut text).await.unwrap();
        text
    }

    #[tokio::test]
    async fn a_tunnel_names_the_checked_address_and_loses_no_byte() {
        let to = destination("git.example", 22).unwrap();
        for target in ["git.example:22", "203.0.113.1:22"] {
            let (mut outer, squid) = connection("HTTP/1.1 200 OK\r\n\r\nSSH-2.0").await;
            open_tunnel(&mut outer, &proxy(), &to, target.parse().ok()).await.unwrap();
            assert_eq!(received(outer).await, "SSH-2.0");
            let expected = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{LOGIN}\r\n");
            assert_eq!(received(squid).await, expected);
        }
        let (mut outer, _squid) = connection("HTTP/1.1 403 YTpi\r\n\r\n").await;
        let refused = open_tunnel(&mut outer, &proxy(), &to, None).await;
        assert_eq!(refused.unwrap_err(), "it has answered with status 403");
    }

    #[tokio::test]
    async fn the_proxy_gets_no_second_request() {
        let (all, response) =
            ("bodyGET http://other.example/ HTTP/1.1\r\n\r\n", "HTTP/1.1 200 OK\r\n\r\nhi");
        for (early, late) in [0, 2, all.len()].map(|at| all.split_at(at)) {
            let request = plain(&format!("PUT /a HTTP/1.1\r\nContent-Length: 4\r\n\r\n{early}"));
            let (mut inner, program) = connection(late).await;
            let (mut outer, squid) = connection(response).await;
            request.unwrap().exchange(&mut inner, &mut outer).await.unwrap();
            drop(outer);
            let line = "PUT http://git.example:80/a HTTP/1.1\r\nConnection: close";
            assert_eq!(
                received(squid).await,
                format!("{line}\r\n{LOGIN}Content-Length: 4\r\n\r\nbody")
            );
            assert_eq!(received(program).await, response);
        }
    }

    #[tokio::test]
    async fn an_error_page_does_not_reach_the_space() {
        let page = "HTTP/1.1 100 Go\r\n\r\nHTTP/1.1 401 No\r\nWWW-Authenticate: Basic\r\nX: YTpi\r\n\r\nYTpi";
        let mut shown = Vec::<u8>::new();
        return_response(&mut page.as_bytes(), &mut shown).await.unwrap();
        let shown = String::from_utf8(shown).unwrap();
        assert!(shown.starts_with("HTTP/1.1 401") && shown.contains("WWW-Authenticate: Basic\r\n"));
        assert!(!shown.contains("YTpi"), "{shown}");
    }

    #[test]
    fn a_request_needs_a_usual_method_and_a_certain_end() {
        for (method, headers) in [
            ("TRACE", "A: b"),
            ("GET", "Content-Length: 1"),
            ("POST", "Content-Length: +1"),
            ("POST", "Content-Length: 1\r\nContent-Length: 2"),
            ("POST", "Transfer-Encoding: chunked"),
        ] {
            assert!(
                plain(&format!("{method} / HTTP/1.1\r\n{headers}\r\n\r\n")).is_none(),
                "{headers}"
            );
        }
    }
}
