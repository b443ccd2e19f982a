//! Forwarding to programs: bodies, WebSockets, TCP connections, and errors without a program.

use super::*;
use tokio_tungstenite::tungstenite::handshake::client::Request;

#[tokio::test]
async fn a_port_without_a_program_shows_the_reason() {
    let fixture = Fixture::start().await;
    let unused = fixture.host_of(1);
    let open = || token(fixture.request_to(&unused, Method::GET, "/"), &fixture.anna);
    fetch(open()).await.problem("not_listening");
    let response = fetch(page(open())).await;
    assert_eq!(response.status, StatusCode::BAD_GATEWAY);
    assert!(response.text.contains("Nothing listens on port 1"), "{}", response.text);
    assert!(response.text.contains("http-equiv=\"refresh\""));
    assert!(
        response.headers["content-security-policy"]
            .to_str()
            .unwrap()
            .starts_with("default-src 'none'")
    );

    fixture.server.agents.fail_with(ReachError::NotRunning);
    let stopped = fetch(page(token(fixture.get("/"), &fixture.anna))).await;
    assert_eq!(stopped.status, StatusCode::CONFLICT);
    assert!(stopped.text.contains("web is stopped"), "{}", stopped.text);
    assert!(stopped.text.contains(&format!("http://{}/spaces/{}", fixture.address, fixture.space)));
    assert!(!stopped.text.contains("http-equiv"));
    fixture.anna.post(&format!("/spaces/{}/start", fixture.space), json!(null)).await.ok();
    let starting = fetch(page(token(fixture.get("/"), &fixture.anna))).await;
    assert!(starting.text.contains("web is starting"), "{}", starting.text);
    assert!(starting.text.contains("http-equiv=\"refresh\""));
    let starting = fetch(token(fixture.get("/"), &fixture.anna)).await;
    assert_eq!(starting.headers[header::RETRY_AFTER], "2");
    starting.problem("starting");
}

/// Returns a body that is sent chunk by chunk.
fn streamed<S>(chunks: S) -> reqwest::Body
where
    S: futures_util::Stream<Item = std::io::Result<Bytes>> + Send + Sync + 'static,
{
    reqwest::Body::wrap(StreamBody::new(chunks.map(|chunk| chunk.map(Frame::data))))
}

#[tokio::test]
async fn bodies_are_streamed() {
    let fixture = Fixture::start().await;
    // More than all buffers on the way can hold.
    const CHUNKS: usize = 2_048;
    let chunk = Bytes::from(vec![7; 64 << 10]);
    let sent = stream::iter(std::iter::repeat_n(chunk, CHUNKS).map(Ok));
    let request =
        token(fixture.request_to(&fixture.host(), Method::POST, "/upload"), &fixture.anna);
    let uploaded = fetch(request.body(streamed(sent))).await;
    assert_eq!(
        (uploaded.status, uploaded.text),
        (StatusCode::OK, (CHUNKS * (64 << 10)).to_string())
    );

    let mut events = within(token(fixture.get("/events"), &fixture.anna).send()).await.unwrap();
    for n in 0..3 {
        let chunk = within(events.chunk()).await.unwrap().unwrap();
        assert_eq!(chunk, format!("data: {n}\n\n"));
    }
    // The stream ends when the space gets another owner.
    let path = format!("/spaces/{}", fixture.space);
    fixture.anna.post(&format!("{path}/transfer"), json!({"user": "bert"})).await.ok();
    fixture.bert.post(&format!("{path}/accept"), json!({})).await.ok();
    within(async { while let Ok(Some(_)) = events.chunk().await {} }).await;
}

#[tokio::test]
async fn an_upload_waits_for_the_program_to_read_it() {
    let fixture = Fixture::start().await;
    let (sender, mut receiver) = mpsc::channel(100_000);
    let endless = stream::unfold(sender, async |sender| {
        sender.send(()).await.ok()?;
        Some((Ok(Bytes::from(vec![0; 64 << 10])), sender))
    });
    // A program that never reads.
    let idle_program = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = idle_program.local_addr().unwrap().port();
    fixture.apply_template("any_port: true\n").await;
    let request =
        token(fixture.request_to(&fixture.host_of(port), Method::POST, "/"), &fixture.anna);
    let upload = tokio::spawn(request.body(streamed(endless)).send());
    let _idle_connection = within(idle_program.accept()).await.unwrap();
    // The upload continues until the buffers of sockets and pipes are full.
    let mut sent = 0;
    while let Ok(Some(())) = tokio::time::timeout(Duration::from_secs(1), receiver.recv()).await {
        sent += 1;
        assert!(sent < 1_000, "more than 62 MiB were sent to a program that reads nothing");
    }
    upload.abort();
}

/// Opens a WebSocket, or returns the status with which the server rejects it.
async fn open_socket(
    fixture: &Fixture,
    request: Request,
) -> Result<WebSocketStream<TcpStream>, u16> {
    let stream = TcpStream::connect(fixture.address).await.unwrap();
    match within(client_async(request, stream)).await {
        Ok((socket, _)) => Ok(socket),
        Err(tokio_tungstenite::tungstenite::Error::Http(response)) => {
            Err(response.status().as_u16())
        }
        Err(error) => panic!("{error}"),
    }
}

pub(super) async fn socket(
    fixture: &Fixture,
    headers: &[(&'static str, &str)],
) -> Result<WebSocketStream<TcpStream>, u16> {
    let mut request = format!("ws://{}/socket", fixture.host()).into_client_request().unwrap();
    for (name, value) in headers {
        request.headers_mut().insert(*name, value.parse().unwrap());
    }
    open_socket(fixture, request).await
}

#[tokio::test]
async fn a_websocket_is_forwarded_until_access_is_lost() {
    let fixture = Fixture::start().await;
    let shares = format!("/spaces/{}/shares", fixture.space);
    fixture.anna.post(&shares, json!({"user": "bert"})).await.ok();
    let port_cookie = fixture.port_cookie("bert").await;
    assert_eq!(socket(&fixture, &[]).await.err(), Some(401));
    let cross_origin = [("cookie", port_cookie.as_str()), ("origin", "https://evil.example")];
    assert_eq!(socket(&fixture, &cross_origin).await.err(), Some(403));
    let origin = fixture.origin();
    let mut socket =
        socket(&fixture, &[("cookie", &port_cookie), ("origin", &origin)]).await.unwrap();
    for text in ["one", "two"] {
        socket.send(Message::text(text)).await.unwrap();
        assert_eq!(within(socket.next()).await.unwrap().unwrap(), Message::text(text));
    }
    let unshare = format!("/spaces/{}/unshare", fixture.space);
    fixture.anna.post(&unshare, json!({"user": "bert"})).await.ok();
    within(async { while let Some(Ok(_)) = socket.next().await {} }).await;
}

/// Opens a WebSocket of the API as `anna`.
async fn api_socket(fixture: &Fixture, path: &str) -> Result<WebSocketStream<TcpStream>, u16> {
    let url = format!("ws://{}/api/v1{path}", fixture.address);
    let mut request = url.into_client_request().unwrap();
    let token = format!("Bearer {}", fixture.anna.token.as_ref().unwrap());
    request.headers_mut().insert("authorization", token.parse().unwrap());
    open_socket(fixture, request).await
}

#[tokio::test]
async fn each_direction_of_a_tcp_connection_can_be_closed_separately() {
    let fixture = Fixture::start().await;
    let program = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = program.local_addr().unwrap().port();
    // A program that responds once it has read everything.
    tokio::spawn(async move {
        let (mut stream, _) = program.accept().await.unwrap();
        let mut received = Vec::new();
        tokio::io::AsyncReadExt::read_to_end(&mut stream, &mut received).await.unwrap();
        stream.write_all(format!("received {}", received.len()).as_bytes()).await.unwrap();
    });
    let mut socket =
        api_socket(&fixture, &format!("/spaces/web/connect?port={port}")).await.unwrap();
    for _ in 0..10 {
        socket.send(Message::binary(vec![1; 100_000])).await.unwrap();
    }
    socket.send(Message::text("end")).await.unwrap();
    let mut output = Vec::new();
    loop {
        match within(socket.next()).await.unwrap().unwrap() {
            Message::Binary(data) => output.extend_from_slice(&data),
            Message::Text(text) => assert_eq!(text.as_str(), "end"),
            Message::Close(frame) => {
                assert_eq!(frame.unwrap().reason.as_str(), "ended");
                break;
            }
            _ => {}
        }
    }
    assert_eq!(output, b"received 1000000");

    assert_eq!(api_socket(&fixture, "/spaces/web/connect?port=1").await.err(), Some(502));
    assert_eq!(api_socket(&fixture, "/spaces/web/connect?port=0").await.err(), Some(403));
    // Without a terminal, commands and SSH, users reach only the ports that the template allows.
    fixture.apply_template("features: {terminal: false, exec: false, ssh: false}\n").await;
    assert_eq!(api_socket(&fixture, "/spaces/web/connect?port=4").await.err(), Some(403));
    let program = fixture.program;
    let mut open =
        api_socket(&fixture, &format!("/spaces/web/connect?port={program}")).await.unwrap();
    fixture
        .apply_template("features: {terminal: true, exec: true, ssh: true, ports: false}\n")
        .await;
    let frame = loop {
        if let Message::Close(frame) = within(open.next()).await.unwrap().unwrap() {
            break frame.unwrap();
        }
    };
    assert!(frame.reason.contains("disables ports"), "{frame:?}");
}
