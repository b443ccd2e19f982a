//! Connections into and out of the space, and datagrams.

use bytes::Bytes;
use knot_protocol::{
    agent::{ACCEPT_QUEUE_CAPACITY, Answer, Incoming, Open, Refusal, Target},
    wire::{MAX_AGENT_FRAME, read_frame, write_frame},
};
use quinn::{RecvStream, SendStream};
use serde::de::DeserializeOwned;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpSocket, TcpStream, UdpSocket, UnixListener, UnixStream},
};
use uuid::Uuid;

use crate::fixture::{Link, connected_agent, open, within};

fn tcp(host: &str, port: u16) -> Target {
    Target::Tcp { host: host.to_owned(), port }
}

async fn next<T: DeserializeOwned>(receive: &mut RecvStream) -> T {
    within("a frame", read_frame(receive, MAX_AGENT_FRAME)).await.unwrap().unwrap()
}

async fn session(link: &Link, what: Open) -> (SendStream, RecvStream, Answer) {
    let (send, mut receive) = open(&link.connection, &what).await;
    let answer = next(&mut receive).await;
    (send, receive, answer)
}

async fn refusal(link: &Link, target: Target) -> (Refusal, String) {
    match session(link, Open::Connect(target)).await.2 {
        Answer::Refused { refusal, why } => (refusal, why),
        other => panic!("{other:?}"),
    }
}

/// Acts as a program that reads all of its input, and then sends it back reversed.
async fn reverse(mut stream: impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin) {
    let mut text = Vec::new();
    stream.read_to_end(&mut text).await.unwrap();
    text.reverse();
    stream.write_all(&text).await.unwrap();
    stream.shutdown().await.unwrap();
}

async fn check_reversed(mut send: SendStream, mut receive: RecvStream) {
    let text: Vec<u8> = (0..3_000_000_u32).map(|n| (n % 251) as u8).collect();
    let sent = text.clone();
    tokio::spawn(async move {
        send.write_all(&sent).await.unwrap();
        send.finish().unwrap();
        let _ = send.stopped().await;
    });
    let mut back = within("all bytes", receive.read_to_end(4 << 20)).await.unwrap();
    back.reverse();
    assert!(back == text, "{} bytes came back", back.len());
}

#[tokio::test]
async fn each_half_of_a_connection_ends_separately() {
    let (_server, _agent, link) = connected_agent().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("socket");
    let unix = UnixListener::bind(&path).unwrap();
    tokio::spawn(async move { reverse(listener.accept().await.unwrap().0).await });
    tokio::spawn(async move { reverse(unix.accept().await.unwrap().0).await });
    let path = path.to_string_lossy().into_owned();
    for target in [tcp("localhost", port), Target::Unix(path)] {
        let (send, receive, answer) = session(&link, Open::Connect(target)).await;
        assert_eq!(answer, Answer::Ready);
        check_reversed(send, receive).await;
    }
}

#[tokio::test]
async fn a_failed_connection_is_explained() {
    let (_server, _agent, link) = connected_agent().await;
    // A bound socket that does not listen keeps the port closed, because nobody else can take it.
    let reserved = TcpSocket::new_v4().unwrap();
    reserved.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let closed = reserved.local_addr().unwrap().port();
    let (kind, why) = refusal(&link, tcp("127.0.0.1", closed)).await;
    assert_eq!(kind, Refusal::NotListening);
    assert_eq!(why, format!("nothing listens on 127.0.0.1:{closed}"));
    let (kind, why) = refusal(&link, Target::Unix("/no/such/socket".to_owned())).await;
    assert!(kind == Refusal::NotFound && why.contains("/no/such/socket"), "{why}");
    // RFC 6761 reserves this domain, so the name never resolves.
    let (kind, why) = refusal(&link, tcp("nothing.invalid", 80)).await;
    assert!(kind == Refusal::NotFound && why.contains("nothing.invalid"), "{why}");
}

#[tokio::test]
async fn a_stuck_reader_does_not_block_others() {
    let (_server, _agent, link) = connected_agent().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            tokio::spawn(async move { while stream.write_all(&[7; 65_536]).await.is_ok() {} });
        }
    });
    let mut stuck = Vec::new();
    for _ in 0..8 {
        stuck.push(session(&link, Open::Connect(tcp("127.0.0.1", port))).await);
    }
    let (_send, mut receive, _) = session(&link, Open::Connect(tcp("127.0.0.1", port))).await;
    let mut received = vec![0; 20 << 20];
    within("one reader while eight are stuck", receive.read_exact(&mut received)).await.unwrap();
    assert!(received.iter().all(|byte| *byte == 7));
}

#[tokio::test]
async fn a_server_accepts_the_connections_of_a_listener() {
    let (_server, _agent, link) = connected_agent().await;
    let listener = Uuid::new_v4();
    let (send, mut receive, answer) =
        session(&link, Open::Listen { listener, at: tcp("localhost", 0), user: None }).await;
    let Answer::Listening(Target::Tcp { port, .. }) = answer else { panic!("{answer:?}") };
    assert_ne!(port, 0);
    for host in ["127.0.0.1", "::1"] {
        let Ok(client) = TcpStream::connect((host, port)).await else {
            assert_eq!(host, "::1", "only IPv6 may be missing");
            continue;
        };
        let incoming: Incoming = next(&mut receive).await;
        assert_eq!(
            (incoming.host.as_str(), incoming.port),
            (host, client.local_addr().unwrap().port())
        );
        tokio::spawn(reverse(client));
        let (send, receive, answer) =
            session(&link, Open::Accept { listener, connection: incoming.connection }).await;
        assert_eq!(answer, Answer::Ready);
        check_reversed(send, receive).await;
        let again =
            session(&link, Open::Accept { listener, connection: incoming.connection }).await.2;
        assert!(matches!(again, Answer::Refused { refusal: Refusal::NotFound, .. }), "{again:?}");
    }
    drop(send);
    within("the listener's end", async {
        while TcpStream::connect(("127.0.0.1", port)).await.is_ok() {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_burst_of_connections_waits_at_a_listener() {
    let (_server, _agent, link) = connected_agent().await;
    let listener = Uuid::new_v4();
    let (_send, mut receive, answer) =
        session(&link, Open::Listen { listener, at: tcp("localhost", 0), user: None }).await;
    let Answer::Listening(Target::Tcp { port, .. }) = answer else { panic!("{answer:?}") };
    let mut clients = Vec::new();
    for _ in 0..ACCEPT_QUEUE_CAPACITY + 30 {
        clients.push(TcpStream::connect(("127.0.0.1", port)).await.unwrap());
    }
    for _client in clients {
        let connection = next::<Incoming>(&mut receive).await.connection;
        assert_eq!(session(&link, Open::Accept { listener, connection }).await.2, Answer::Ready);
    }
}

#[tokio::test]
async fn a_users_newer_listener_wins_and_its_unnamed_socket_keeps_its_path() {
    let (_server, _agent, link) = connected_agent().await;
    let listen = async |at: &Target, user| {
        let (at, user) = (at.clone(), Some(Uuid::from_u128(user)));
        session(&link, Open::Listen { listener: Uuid::new_v4(), at, user }).await
    };
    let (_older, mut to_older, answer) = listen(&tcp("127.0.0.1", 0), 1).await;
    let Answer::Listening(at @ Target::Tcp { port, .. }) = answer else { panic!("{answer:?}") };
    assert!(matches!(listen(&at, 2).await.2, Answer::Refused { .. }), "another user listens");
    let (mut newer, mut to_newer, _) = listen(&at, 1).await;
    let _first = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    next::<Incoming>(&mut to_newer).await;
    newer.finish().unwrap();
    within("the newer listener to end", to_newer.read_to_end(0)).await.unwrap();
    let _second = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    assert_eq!(next::<Incoming>(&mut to_older).await.connection, 0);

    let unnamed = Target::Unix(String::new());
    let (first, second) = (listen(&unnamed, 1).await, listen(&unnamed, 1).await);
    let usual = first.2.clone();
    assert!(second.2 == usual && listen(&unnamed, 2).await.2 != usual);
    let Answer::Listening(Target::Unix(path)) = &usual else { panic!("{usual:?}") };
    drop((first, second));
    let directory = std::path::Path::new(path).parent().unwrap();
    crate::fixture::until("its directory to be deleted", || !directory.exists()).await;
    let (last, _receive, answer) = listen(&unnamed, 1).await;
    assert_eq!(answer, usual);
    drop(last);
    crate::fixture::until("its directory to be deleted", || !directory.exists()).await;
}

#[tokio::test]
async fn a_unix_listener_leaves_no_file_behind() {
    let (_server, _agent, link) = connected_agent().await;
    let listen = |listener, path: &str| Open::Listen {
        listener,
        at: Target::Unix(path.to_owned()),
        user: None,
    };
    let listener = Uuid::new_v4();
    let (send, mut receive, answer) = session(&link, listen(listener, "")).await;
    let Answer::Listening(Target::Unix(path)) = answer else { panic!("{answer:?}") };
    let answer = session(&link, listen(Uuid::new_v4(), &path)).await.2;
    assert!(matches!(answer, Answer::Refused { .. }), "{answer:?}");
    let client = UnixStream::connect(&path).await.unwrap();
    let incoming: Incoming = next(&mut receive).await;
    tokio::spawn(reverse(client));
    let (to, from, _) =
        session(&link, Open::Accept { listener, connection: incoming.connection }).await;
    check_reversed(to, from).await;
    drop(send);
    let directory = std::path::Path::new(&path).parent().unwrap().to_owned();
    crate::fixture::until("its directory to be deleted", || !directory.exists()).await;
}

#[tokio::test]
async fn an_unnamed_socket_is_no_temporary_file_even_if_the_agents_directory_has_a_long_path() {
    let [temporary, own] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let long = own.path().join("long".repeat(30));
    std::fs::create_dir(&long).unwrap();
    for name in [knot_protocol::agent::RUNTIME_VARIABLE, "XDG_STATE_HOME"] {
        let variables =
            [("TMPDIR", temporary.path().to_str().unwrap()), (name, long.to_str().unwrap())];
        let mut server = crate::fixture::Server::start(1, "a");
        let _agent = crate::fixture::Agent::with(vec![server.address.clone()], &variables);
        let (link, at) = (server.link().await, Target::Unix(String::new()));
        let (_send, mut receive, answer) =
            session(&link, Open::Listen { listener: Uuid::new_v4(), at, user: None }).await;
        let Answer::Listening(Target::Unix(path)) = answer else { panic!("{answer:?}") };
        assert_eq!(std::fs::read_dir(temporary.path()).unwrap().count(), 0, "{path}");
        let _client = UnixStream::connect(&path).await.unwrap();
        next::<Incoming>(&mut receive).await;
    }
}

#[tokio::test]
async fn leftovers_do_not_block_a_unix_listener() {
    let (_server, _agent, link) = connected_agent().await;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("socket").to_str().unwrap().to_owned();
    let listen = async |user| {
        let (at, user) = (Target::Unix(path.clone()), Some(Uuid::from_u128(user)));
        session(&link, Open::Listen { listener: Uuid::new_v4(), at, user }).await
    };
    let is_refused = async |user| matches!(listen(user).await.2, Answer::Refused { .. });
    std::fs::write(&path, "precious").unwrap();
    assert!(is_refused(1).await, "a file is not replaced");
    std::fs::remove_file(&path).unwrap();
    let program = std::os::unix::net::UnixListener::bind(&path).unwrap();
    assert!(is_refused(1).await, "a program listens");
    drop(program);

    // A process that another test starts may hold the socket for a moment.
    let (_older, mut to_older, _) = within("the socket to be replaced", async {
        loop {
            let opened = listen(1).await;
            if matches!(opened.2, Answer::Listening(_)) {
                return opened;
            }
        }
    })
    .await;
    assert!(is_refused(2).await, "another user listens");
    let (mut newer, mut to_newer, _) = listen(1).await;
    let _first = UnixStream::connect(&path).await.unwrap();
    next::<Incoming>(&mut to_newer).await;
    newer.finish().unwrap();
    within("the newer listener to end", to_newer.read_to_end(0)).await.unwrap();
    let _second = UnixStream::connect(&path).await.unwrap();
    assert_eq!(next::<Incoming>(&mut to_older).await.connection, 0);
}

#[tokio::test]
async fn datagrams_keep_their_boundaries() {
    let (_server, _agent, link) = connected_agent().await;
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let port = socket.local_addr().unwrap().port();
    tokio::spawn(async move {
        let mut buffer = vec![0; 1 << 16];
        while let Ok((n, from)) = socket.recv_from(&mut buffer).await {
            socket.send_to(&buffer[..n], from).await.unwrap();
        }
    });
    let (mut send, mut receive, answer) = session(&link, Open::Datagrams(port)).await;
    assert_eq!(answer, Answer::Ready);
    for length in [0, 1, 1_400, 60_000] {
        let datagram = Bytes::from(vec![3; length]);
        write_frame(&mut send, &datagram, MAX_AGENT_FRAME).await.unwrap();
        assert_eq!(next::<Bytes>(&mut receive).await, datagram);
    }
}
