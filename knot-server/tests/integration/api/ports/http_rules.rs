//! HTTP between clients and programs, byte by byte. Client and program use plain sockets, so that
//! no HTTP library hides an error.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use http_body_util::{BodyExt as _, combinators::BoxBody};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};

mod reuse;
mod unusual;

use super::*;

/// Starts a program that runs `serve` for each connection, and returns its port.
async fn start_program<F>(serve: impl Fn(TcpStream) -> F + Send + 'static) -> u16
where
    F: Future<Output = ()> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream));
        }
    });
    port
}

/// Starts a program that sends the same response to every request, and returns its port. Requests
/// must have no body.
async fn program_responding(text: &'static str) -> u16 {
    start_program(async move |mut stream| {
        while read_head(&mut stream).await.is_some() {
            stream.write_all(text.as_bytes()).await.unwrap();
        }
    })
    .await
}

/// Reads up to and including an empty line. Returns `None` at the end of the stream.
async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> Option<String> {
    read_until(stream, "\r\n\r\n").await
}

/// Reads up to and including `end`. Returns `None` if the stream ends before.
async fn read_until(stream: &mut (impl AsyncRead + Unpin), end: &str) -> Option<String> {
    let mut text = Vec::new();
    while !text.ends_with(end.as_bytes()) {
        match within(stream.read_u8()).await {
            Ok(byte) => text.push(byte),
            Err(_) => return None,
        }
    }
    Some(String::from_utf8(text).unwrap())
}

async fn read_exactly(stream: &mut (impl AsyncRead + Unpin), length: usize) -> String {
    let mut bytes = vec![0; length];
    within(stream.read_exact(&mut bytes)).await.unwrap();
    String::from_utf8(bytes).unwrap()
}

async fn read_to_end(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut bytes = Vec::new();
    within(stream.read_to_end(&mut bytes)).await.ok();
    String::from_utf8_lossy(&bytes).into_owned()
}

async fn write_and_flush(
    stream: &mut (impl AsyncWrite + Unpin),
    bytes: &[u8],
) -> std::io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

impl Fixture {
    /// Starts the fixture with a template that opens every port.
    async fn any_port() -> Self {
        let fixture = Self::start().await;
        fixture.apply_template("any_port: true\n").await;
        fixture
    }

    /// Connects to the server.
    async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }

    /// Returns the head of a request by `anna` to a port, without the empty line at its end.
    fn request(&self, port: u16, line: &str) -> String {
        let token = self.anna.token.as_ref().unwrap();
        let host = self.host_of(port);
        format!("{line} HTTP/1.1\r\nHost: {host}\r\nAuthorization: Bearer {token}\r\n")
    }
}

fn lowercase(text: &str) -> String {
    text.to_ascii_lowercase()
}

#[tokio::test]
async fn responses_without_a_body_keep_the_connection_open() {
    let fixture = Fixture::any_port().await;
    for (method, sent, status, length) in [
        ("HEAD", "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n", "200", Some("content-length: 5")),
        (
            "HEAD",
            "HTTP/1.1 404 Not Found\r\nContent-Length: 9\r\n\r\n",
            "404",
            Some("content-length: 9"),
        ),
        ("GET", "HTTP/1.1 204 No Content\r\n\r\n", "204", None),
        ("GET", "HTTP/1.1 304 Not Modified\r\nETag: \"a\"\r\n\r\n", "304", Some("etag: \"a\"")),
        (
            "DELETE",
            "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n",
            "200",
            Some("content-length: 0"),
        ),
    ] {
        let port = program_responding(sent).await;
        let mut client = fixture.connect().await;
        let request = format!("{}\r\n", fixture.request(port, &format!("{method} /")));
        for _ in 0..3 {
            client.write_all(request.as_bytes()).await.unwrap();
            let response = lowercase(&read_head(&mut client).await.unwrap());
            assert!(response.starts_with(&format!("http/1.1 {status}")), "{method}: {response}");
            assert!(length.is_none_or(|length| response.contains(length)), "{method}: {response}");
            assert!(!response.contains("transfer-encoding"), "{method}: {response}");
        }
    }
}

#[tokio::test]
async fn trailers_are_forwarded_in_both_directions() {
    let fixture = Fixture::any_port().await;
    let (log, mut requests) = mpsc::channel(4);
    let port = start_program(move |mut stream| {
        let log = log.clone();
        async move {
            let head = read_head(&mut stream).await.unwrap();
            let sent = read_until(&mut stream, "0\r\n").await.unwrap();
            let trailers = read_head(&mut stream).await.unwrap();
            log.send((lowercase(&head), sent, lowercase(&trailers))).await.unwrap();
            let response = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nTrailer: X-End\r\n\r\n\
                          2\r\nok\r\n0\r\nX-End: 2\r\n\r\n";
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    })
    .await;

    let mut client = fixture.connect().await;
    let request = format!(
        "{}TE: trailers\r\nTrailer: X-Sum\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\nX-Sum: 1\r\n\r\n",
        fixture.request(port, "POST /")
    );
    client.write_all(request.as_bytes()).await.unwrap();
    let (head, sent, trailers) = within(requests.recv()).await.unwrap();
    assert!(head.contains("te: trailers") && head.contains("trailer: x-sum"), "{head}");
    assert!(sent.contains("hello"), "{sent}");
    assert_eq!(trailers, "x-sum: 1\r\n\r\n");
    let response = lowercase(&read_head(&mut client).await.unwrap());
    assert!(response.contains("trailer: x-end"), "{response}");
    assert_eq!(read_until(&mut client, "0\r\n").await.unwrap(), "2\r\nok\r\n0\r\n");
    assert_eq!(lowercase(&read_head(&mut client).await.unwrap()), "x-end: 2\r\n\r\n");

    // The same with HTTP/2.
    let mut sender = connect_http2(&fixture).await;
    let frames = [
        Ok::<_, std::io::Error>(Frame::data(Bytes::from("hello"))),
        Ok(Frame::trailers(
            [("x-sum".parse().unwrap(), "1".parse().unwrap())].into_iter().collect(),
        )),
    ];
    let request = http2_request(&fixture, port, Method::POST)
        .header("te", "trailers")
        .header("trailer", "x-sum");
    let request = request.body(body(stream::iter(frames))).unwrap();
    let response = within(sender.send_request(request)).await.unwrap();
    assert_eq!(within(requests.recv()).await.unwrap().2, "x-sum: 1\r\n\r\n");
    let response = within(response.into_body().collect()).await.unwrap();
    assert_eq!(response.trailers().unwrap()["x-end"], "2");
    assert_eq!(response.to_bytes(), "ok");
}

type RequestBody = BoxBody<Bytes, std::io::Error>;
type Http2Sender = hyper::client::conn::http2::SendRequest<RequestBody>;

fn body<S>(frames: S) -> RequestBody
where
    S: futures_util::Stream<Item = std::io::Result<Frame<Bytes>>> + Send + Sync + 'static,
{
    BoxBody::new(StreamBody::new(frames))
}

/// Opens an HTTP/2 connection to the server.
async fn connect_http2(fixture: &Fixture) -> Http2Sender {
    let stream = TokioIo::new(fixture.connect().await);
    let (sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    sender
}

fn http2_request(fixture: &Fixture, port: u16, method: Method) -> axum::http::request::Builder {
    let token = format!("Bearer {}", fixture.anna.token.as_ref().unwrap());
    let uri = format!("http://{}/upload", fixture.host_of(port));
    axum::http::Request::builder().method(method).uri(uri).header("authorization", token)
}

#[tokio::test]
async fn every_method_can_have_a_body_without_a_length() {
    let fixture = Fixture::any_port().await;
    let (log, mut requests) = mpsc::channel(4);
    let port = start_program(move |mut stream| {
        let log = log.clone();
        async move {
            while let Some(head) = read_head(&mut stream).await {
                assert!(lowercase(&head).contains("transfer-encoding: chunked"), "{head}");
                let sent = read_until(&mut stream, "0\r\n\r\n").await.unwrap();
                log.send(sent).await.unwrap();
                stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await.unwrap();
            }
        }
    })
    .await;
    let mut sender = connect_http2(&fixture).await;
    for method in [Method::GET, Method::DELETE, Method::POST] {
        let frame = Ok::<_, std::io::Error>(Frame::data(Bytes::from("query")));
        let request = http2_request(&fixture, port, method);
        let request = request.body(body(stream::iter([frame]))).unwrap();
        within(sender.send_request(request)).await.unwrap();
        assert!(within(requests.recv()).await.unwrap().contains("query"));
    }
}

#[tokio::test]
async fn a_client_gets_100_continue_once_a_program_listens() {
    let fixture = Fixture::any_port().await;
    let port = start_program(async |mut stream| {
        let head = lowercase(&read_head(&mut stream).await.unwrap());
        assert!(!head.contains("expect"), "{head}");
        assert_eq!(read_exactly(&mut stream, 5).await, "hello");
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").await.unwrap();
    })
    .await;
    let send_head = async |request: String| {
        let mut client = fixture.connect().await;
        let with_expect = format!("{request}Content-Length: 5\r\nExpect: 100-continue\r\n\r\n");
        client.write_all(with_expect.as_bytes()).await.unwrap();
        let first = read_head(&mut client).await.unwrap();
        (client, first)
    };
    let (mut client, first) = send_head(fixture.request(port, "POST /")).await;
    assert_eq!(first, "HTTP/1.1 100 Continue\r\n\r\n");
    client.write_all(b"hello").await.unwrap();
    assert!(read_head(&mut client).await.unwrap().starts_with("HTTP/1.1 200"));
    assert_eq!(read_exactly(&mut client, 2).await, "ok");
    // The server rejects a request before the client sends the body.
    let (_, first) =
        send_head(format!("POST / HTTP/1.1\r\nHost: {}\r\n", fixture.host_of(port))).await;
    assert!(first.starts_with("HTTP/1.1 401"), "{first}");
    let (_, first) = send_head(fixture.request(1, "POST /")).await;
    assert!(first.starts_with("HTTP/1.1 502"), "{first}");
}
