//! Reuse of connections to a program: by the same visitor only, and what happens if a reused
//! connection breaks.

use super::*;

#[tokio::test]
async fn a_connection_is_reused_only_for_the_same_visitor() {
    let fixture = Fixture::any_port().await;
    let connections = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&connections);
    // The program returns the request line, the first visitor of the connection, and the
    // connection's number.
    let port = start_program(move |mut stream| {
        let number = counter.fetch_add(1, Relaxed);
        async move {
            let mut first_visitor = None;
            while let Some(head) = read_head(&mut stream).await {
                let line = head.lines().next().unwrap().to_owned();
                let visitor = line.split(['/', ' ']).nth(2).unwrap().to_owned();
                let first = first_visitor.get_or_insert(visitor).clone();
                let text = format!("{line} {first} {number}");
                let response =
                    format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{text}", text.len());
                if stream.write_all(response.as_bytes()).await.is_err() {
                    return;
                }
            }
        }
    })
    .await;
    let path = format!("/spaces/{}/ports/{port}", fixture.space);
    fixture.anna.put(&path, json!({"access": "public"})).await.ok();
    let host = fixture.host_of(port);
    let request_as = async |visitor: &str, n: usize| {
        let request = fixture.request_to(&host, Method::GET, &format!("/{visitor}/{n}"));
        let request = match visitor {
            "anna" => token(request, &fixture.anna),
            "bert" => token(request, &fixture.bert),
            _ => request,
        };
        let text = fetch(request).await.text;
        let expected = format!("GET /{visitor}/{n} HTTP/1.1 {visitor} ");
        assert!(text.starts_with(&expected), "{expected}: {text}");
    };
    let repeat = async |visitor: &'static str| {
        for n in 0..60 {
            request_as(visitor, n).await;
        }
    };
    tokio::join!(repeat("anna"), repeat("bert"), repeat("nobody"), repeat("anna"), repeat("bert"));
    let used = connections.load(Relaxed);
    assert!(used < 60, "{used} connections for 300 requests");
    // A connection with NTLM authentication is never reused.
    let before = connections.load(Relaxed);
    for n in 0..3 {
        let request = fixture.request_to(&host, Method::GET, &format!("/nobody/{n}"));
        fetch(request.header(header::AUTHORIZATION, "NTLM dGVzdA==")).await;
    }
    assert_eq!(connections.load(Relaxed), before + 3);
}

#[tokio::test]
async fn only_safe_requests_are_retried_if_a_reused_connection_breaks() {
    let fixture = Fixture::any_port().await;
    let (log, mut requests) = mpsc::channel(16);
    // Each connection responds to its first request, and breaks on the second.
    let port = start_program(move |mut stream| {
        let log = log.clone();
        async move {
            let Some(head) = read_head(&mut stream).await else { return };
            log.send(head.lines().next().unwrap().to_owned()).await.unwrap();
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok").await.ok();
            let Some(head) = read_head(&mut stream).await else { return };
            log.send(format!("lost {}", head.lines().next().unwrap())).await.unwrap();
        }
    })
    .await;
    let request = async |method: Method, path: &str| {
        fetch(token(fixture.request_to(&fixture.host_of(port), method, path), &fixture.anna)).await
    };
    assert_eq!(request(Method::GET, "/1").await.text, "ok");
    assert_eq!(request(Method::GET, "/2").await.text, "ok");
    // A POST may have taken effect, so it is not retried.
    request(Method::POST, "/3").await.problem("upstream_failed");
    let mut received = Vec::new();
    while let Ok(request) = requests.try_recv() {
        received.push(request);
    }
    let line = |line: &str| format!("{line} HTTP/1.1");
    assert_eq!(
        received,
        [line("GET /1"), line("lost GET /2"), line("GET /2"), line("lost POST /3")]
    );
}

#[tokio::test]
async fn a_stalled_upload_does_not_block_others_on_its_connection() {
    let fixture = Fixture::any_port().await;
    let idle_program = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let idle_port = idle_program.local_addr().unwrap().port();
    let mut sender = connect_http2(&fixture).await;
    let (sent, mut sent_chunks) = mpsc::channel(100_000);
    let endless = stream::unfold(sent, async |sent| {
        sent.send(()).await.ok()?;
        let chunk = Frame::data(Bytes::from(vec![0; 64 << 10]));
        Some((Ok::<_, std::io::Error>(chunk), sent))
    });
    let stalled = http2_request(&fixture, idle_port, Method::POST);
    let stalled = stalled.body(body(endless)).unwrap();
    let _upload = tokio::spawn(sender.send_request(stalled));
    let (_idle_connection, _) = within(idle_program.accept()).await.unwrap();
    // Wait until all buffers are full.
    while let Ok(Some(())) = tokio::time::timeout(Duration::from_secs(1), sent_chunks.recv()).await
    {
    }
    let chunks = (0..128).map(|_| Ok(Frame::data(Bytes::from(vec![1; 64 << 10]))));
    let request = http2_request(&fixture, fixture.program, Method::POST);
    let request = request.body(body(stream::iter(chunks))).unwrap();
    let response = within(sender.send_request(request)).await.unwrap();
    assert_eq!(
        within(response.into_body().collect()).await.unwrap().to_bytes(),
        (8 << 20).to_string()
    );
}
