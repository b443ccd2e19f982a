//! Tests of the ports of real spaces: with `curl` through any server, with `knot port-forward`, and
//! from one space to another. The programs listen on this machine's loopback interface, which local
//! spaces share.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket},
    process::{Command, Stdio},
    time::Duration,
};

use serde_json::Value;

use crate::e2e::stopped::start_with_stopped_spaces;
use knot_test_support::{
    commands::{Process, describe},
    dev::DevCluster,
    engine::have,
    ports::port,
    wait::{TIMEOUT, bounded, eventually},
};

/// Starts a TCP server that reads each connection to its end, then returns the text in capitals.
/// Returns its port.
pub(crate) fn uppercase_server() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            std::thread::spawn(move || {
                let (mut stream, mut received) = (stream.unwrap(), Vec::new());
                if stream.read_to_end(&mut received).is_ok() {
                    stream.write_all(&received.to_ascii_uppercase()).ok();
                }
            });
        }
    });
    port
}

/// Sends a text to an address, and returns the response.
pub(crate) fn exchange(address: SocketAddr, text: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut writer = stream.try_clone().unwrap();
    let text = text.to_vec();
    let sending = std::thread::spawn(move || {
        writer.write_all(&text).ok();
        writer.shutdown(Shutdown::Write).ok();
    });
    let mut response = Vec::new();
    stream.read_to_end(&mut response).ok();
    sending.join().unwrap();
    response
}

/// Starts `knot port-forward` through the n-th server, and returns its local address.
pub(crate) fn start_port_forward(
    cluster: &DevCluster,
    n: usize,
    arguments: &[&str],
) -> (Process, SocketAddr) {
    let mut child = cluster
        .client(n)
        .args([&["port-forward"], arguments, &["--json"]].concat())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut text = String::new();
    let listening: Value = bounded(child.id(), || {
        loop {
            text.push_str(&lines.next().expect("`knot port-forward` ended early").unwrap());
            if let Ok(value) = serde_json::from_str(&text) {
                break value;
            }
        }
    });
    (Process(child), listening["local"].as_str().unwrap().parse().unwrap())
}

#[test]
#[ignore = "slow, often"]
fn port_forward_ends_when_its_space_is_deleted() {
    let cluster = DevCluster::start_on_shared_network(1);
    cluster.json(1, &["space", "create", "dev", "--template", "shell", "--start"]);
    let (mut forward, _) = start_port_forward(&cluster, 1, &["dev", "0:80"]);
    cluster.knot(1, &["space", "delete", "dev"]);
    assert_eq!(bounded(forward.0.id(), || forward.0.wait()).unwrap().code(), Some(1));
}

#[test]
fn port_forward_works_through_any_server() {
    let cluster = DevCluster::start_on_shared_network(2);
    cluster.json(1, &["space", "create", "dev", "--template", "shell", "--start"]);
    let pair = format!("0:{}", uppercase_server());
    for n in [1, 2] {
        let (_forward, address) = start_port_forward(&cluster, n, &["dev", &pair]);
        assert_eq!(exchange(address, b"hello"), b"HELLO");
        let long_text: Vec<u8> = (0..3_000_000_u32).map(|n| b'a' + (n % 26) as u8).collect();
        assert_eq!(exchange(address, &long_text), long_text.to_ascii_uppercase());
        let requests: Vec<_> =
            (0..20).map(|_| std::thread::spawn(move || exchange(address, b"many"))).collect();
        requests.into_iter().for_each(|request| assert_eq!(request.join().unwrap(), b"MANY"));
    }

    let echo = UdpSocket::bind("127.0.0.1:0").unwrap();
    let pair = format!("0:{}", echo.local_addr().unwrap().port());
    std::thread::spawn(move || {
        let mut buffer = [0; 65_536];
        while let Ok((count, from)) = echo.recv_from(&mut buffer) {
            echo.send_to(&buffer[..count], from).ok();
        }
    });
    let (_forward, address) = start_port_forward(&cluster, 2, &["dev", &pair, "--udp"]);
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
    for text in [&b"one"[..], &[7; 20_000], b""] {
        let mut buffer = [0; 65_536];
        eventually("a datagram to come back", || {
            socket.send_to(text, address).unwrap();
            // A reply to an earlier attempt may arrive late.
            while let Ok(count) = socket.recv(&mut buffer) {
                if buffer[..count] == *text {
                    return Some(());
                }
            }
            None
        });
    }

    // An unknown space and a local port in use are errors.
    let output = cluster.user(1).output("port-forward nothing 80");
    assert_eq!(output.status.code(), Some(4), "{}", describe(&output));
    let used_port = TcpListener::bind("127.0.0.1:0").unwrap();
    let pair = format!("{}:80", used_port.local_addr().unwrap().port());
    let output = cluster.user(1).output(&["port-forward", "dev", &pair]);
    assert!(describe(&output).contains("choose another local port"));
}

#[test]
fn port_forward_starts_a_stopped_space_once_if_its_template_allows_it() {
    let cluster = start_with_stopped_spaces();
    let pair = format!("0:{}", uppercase_server());
    let output = cluster.user(2).output(&["port-forward", "strict", &pair]);
    let message = describe(&output);
    assert_eq!(output.status.code(), Some(5), "{message}");
    assert!(
        message.contains("knot space start strict") && message.contains("its template"),
        "{message}"
    );
    assert_eq!(cluster.json(2, &["space", "show", "strict"])["desired"], "stopped");

    let mut child = cluster
        .client(2)
        .args(["port-forward", "lazy", &pair])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut errors = BufReader::new(child.stderr.take().unwrap()).lines();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let _forward = Process(child);
    let listening = lines.next().expect("`knot port-forward` ended early").unwrap();
    let address = listening.split(' ').find_map(|word| word.parse().ok()).unwrap();
    assert_eq!(exchange(address, b"hello"), b"HELLO");
    let progress = errors.next().unwrap().unwrap();
    assert!(progress.starts_with("lazy: "), "{progress}");

    // An open forward does not start the space again after a stop.
    cluster.knot(1, &["space", "stop", "lazy"]);
    assert_eq!(exchange(address, b"hello"), b"");
    let failure = errors.map(Result::unwrap).find(|line| !line.starts_with("lazy: ")).unwrap();
    assert!(failure.contains("connection to port"), "{failure}");
    assert_eq!(cluster.json(2, &["space", "show", "lazy"])["desired"], "stopped");
}

#[test]
#[ignore = "slow, often"]
fn curl_opens_a_port_through_any_server() {
    let curl = Command::new("curl").arg("--version").output().is_ok();
    if !have("curl", curl) {
        return;
    }
    let cluster = DevCluster::start_on_shared_network(2);
    cluster.json(1, &["space", "create", "dev", "--template", "shell", "--start"]);
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let port = listener.local_addr().unwrap().port();
    let handler =
        axum::routing::any(async |body: axum::body::Bytes| format!("received {}", body.len()));
    let routes =
        axum::Router::new().route("/", handler).layer(axum::extract::DefaultBodyLimit::disable());
    runtime.spawn(async move { axum::serve(listener, routes).await });
    let bearer = format!("Authorization: Bearer {}", cluster.token());
    let file = cluster.directory.path().join("big");
    std::fs::write(&file, vec![1; 30 << 20]).unwrap();
    for n in [1, 2] {
        let http_port = cluster.url(n).rsplit_once(':').unwrap().1;
        let url = format!("http://{port}--dev--admin.localhost:{http_port}/");
        let curl_output = |arguments: &[&str]| {
            let output = Command::new("curl")
                .args(["-sS", "-m", "60", &url])
                .args(arguments)
                .output()
                .unwrap();
            String::from_utf8(output.stdout).unwrap()
        };
        assert_eq!(curl_output(&["-H", &bearer]), "received 0");
        let upload = format!("@{}", file.display());
        assert_eq!(
            curl_output(&["-H", &bearer, "--data-binary", &upload]),
            format!("received {}", 30 << 20)
        );
        assert_eq!(curl_output(&["-H", &bearer, "--http2-prior-knowledge"]), "received 0");
        assert!(curl_output(&[]).contains("unauthenticated"));
    }
    cluster.knot(1, &["port", "share", "dev", &port.to_string(), "--with", "public"]);
    let listed = cluster.json(2, &["port", "list", "dev"]);
    assert_eq!(listed["ports"][0]["access"], "public");
    let url = listed["ports"][0]["url"].as_str().unwrap();
    let output = Command::new("curl").args(["-sS", "-m", "60", url]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "received 0", "{}", describe(&output));

    cluster.knot(1, &["space", "stop", "dev"]);
    eventually("the other server to learn of the stop", || {
        let html = ["-sS", "-m", "60", "-H", "Accept: text/html", url];
        let output = Command::new("curl").args(html).output().unwrap();
        String::from_utf8(output.stdout).unwrap().contains("dev is stopped").then_some(())
    });
}

/// Starts an HTTP server that answers each request with 413 and closes the connection, without
/// reading the body. Returns its port.
fn refusing_server() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            stream.read_exact(&mut [0; 4_096]).ok();
            let head = "HTTP/1.1 413 Too Large\r\nConnection: close\r\nContent-Length: 10";
            stream.write_all(format!("{head}\r\n\r\ntoo large ").as_bytes()).ok();
        }
    });
    port
}

#[test]
#[ignore = "slow, often"]
fn a_response_that_comes_before_the_end_of_an_upload_arrives() {
    if !have("curl", Command::new("curl").arg("--version").output().is_ok()) {
        return;
    }
    let cluster = DevCluster::start_on_shared_network(2);
    cluster.json(1, &["space", "create", "dev", "--template", "shell", "--start"]);
    let (port, bearer) = (refusing_server(), format!("Authorization: Bearer {}", cluster.token()));
    let file = cluster.directory.path().join("big");
    std::fs::File::create(&file).unwrap().set_len(60 << 20).unwrap();
    for round in 0..10 {
        let http_port = cluster.url(1 + round % 2).rsplit_once(':').unwrap().1;
        let url = format!("http://{port}--dev--admin.localhost:{http_port}/up");
        for version in ["--http1.1", "--http2-prior-knowledge"] {
            // Without a token, knot itself responds early.
            for (header, end) in [(&*bearer, "too large 413"), ("A: b", "401")] {
                let mut curl = Command::new("curl");
                curl.args(["-sS", "-m", "60", "-w", "%{http_code}", "-H", "Expect:", "-H", header]);
                let output = curl.args([version, &url, "-T"]).arg(&file).output().unwrap();
                // Over HTTP/2, curl ends its upload early, which can reset the stream after the status.
                let is_reset = version != "--http1.1" && output.status.code() == Some(92);
                let end = if is_reset { &end[end.len() - 3..] } else { end };
                let arrived = output.stdout.ends_with(end.as_bytes());
                assert!(arrived && (is_reset || output.status.success()), "{}", describe(&output));
            }
        }
    }
}

#[test]
#[ignore = "slow, often"]
fn a_space_can_forward_a_port_to_another_space() {
    let cluster = DevCluster::start_on_shared_network(2);
    for name in ["web", "db"] {
        cluster.json(1, &["space", "create", name, "--template", "shell", "--start"]);
    }
    let to = format!("db:{}", uppercase_server());
    // Local spaces share this machine's loopback interface.
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port()));
    let port = address.port().to_string();
    cluster.knot(2, &["space", "forward", "web", &port, &to]);
    assert!(cluster.knot(2, &["space", "show", "web"]).contains(&format!("{port} to {to}")));
    eventually("the agent to listen", || TcpStream::connect(address).ok().map(drop));
    assert_eq!(exchange(address, b"hello"), b"HELLO");
    cluster.knot(1, &["space", "stop", "db"]);
    assert_eq!(exchange(address, b"hello"), b"");
    cluster.knot(1, &["space", "start", "db"]);
    eventually("the forward to work again", || {
        (exchange(address, b"hello") == b"HELLO").then_some(())
    });
    cluster.knot(1, &["space", "forward", "web", &port, "--remove"]);
    eventually("the agent to close the port", || TcpStream::connect(address).err().map(drop));
    let output = cluster.user(1).output(&["space", "forward", "web", &port, "nothing:1"]);
    assert_eq!(output.status.code(), Some(4), "{}", describe(&output));
}
