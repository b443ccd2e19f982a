//! How messages of all formats end up in the log.

use std::io::Write as _;

use flate2::{
    Compression,
    write::{GzEncoder, ZlibEncoder},
};
use proptest::prelude::*;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader, Lines},
    net::TcpStream,
};

use super::*;

#[test]
fn both_syslog_formats_are_parsed() {
    for (message, line) in [
        ("<34>1 2003-10-11T22:14:15.003Z host su - ID47 - failed for me", "crit su: failed for me"),
        (
            r#"<165>1 2003-10-11T22:14:15.003Z h app 99 - [a@1 b="x ]\" y"][c] two words"#,
            "notice app: two words",
        ),
        ("<14>1 - - - - - -", "info "),
        ("<30>Oct 11 22:14:15 host cron[42]: began", "info cron: began"),
        ("<30>Oct 11 22:14:15 cron[42]: began", "info cron: began"),
        ("<11>app: it broke: badly", "error app: it broke: badly"),
        ("<11>just some words", "error just some words"),
        ("57 <34>1 2003-10-11T22:14:15.003Z host su - - - counted", "crit su: counted"),
        ("no syslog at all", "no syslog at all"),
        ("12 <b>not counted</b>", "12 <b>not counted</b>"),
        ("<999>too high", "<999>too high"),
    ] {
        assert_eq!(syslog::parse(message.as_bytes()), line, "{message}");
    }
}

#[test]
fn control_characters_and_line_breaks_are_escaped() {
    assert_eq!(line::sanitize(b"a\x1b[31mb\nc\td\r\n"), "a\\x1b[31mb\\nc\td");
    assert!(line::sanitize(&vec![b'x'; 1 << 20]).len() < 9_000);
}

#[test]
fn gelf_is_parsed_plain_compressed_and_chunked() {
    let text = br#"{"version":"1.1","host":"h","short_message":"it broke","level":3,"_app":"web"}"#;
    let mut zlib = ZlibEncoder::new(Vec::new(), Compression::default());
    zlib.write_all(text).unwrap();
    let mut gzip = GzEncoder::new(Vec::new(), Compression::default());
    gzip.write_all(text).unwrap();
    for message in [text.to_vec(), zlib.finish().unwrap(), gzip.finish().unwrap()] {
        assert_eq!(gelf::parse(&message).as_deref(), Some("error web: it broke"));
    }
    assert_eq!(gelf::parse(b"{\"short_message\":1}"), None);
    let chunk = |n: u8| [&[0x1e, 0x0f, 1, 2, 3, 4, 5, 6, 7, 8, n, 3][..], &[b'a' + n; 4]].concat();
    let (mut chunks, now) = (Chunks::default(), Instant::now());
    assert_eq!(chunks.add(&chunk(2), now), None);
    assert_eq!(chunks.add(&chunk(0), now), None);
    assert_eq!(chunks.add(&chunk(1), now).as_deref(), Some(&b"aaaabbbbcccc"[..]));
    // The first chunk has expired by the time the last one arrives.
    assert_eq!(chunks.add(&chunk(0), now), None);
    assert_eq!(chunks.add(&chunk(1), now), None);
    assert_eq!(chunks.add(&chunk(2), now + Duration::from_secs(6)), None);
}

#[test]
fn excess_lines_are_dropped_and_counted() {
    let now = Instant::now();
    let mut rate = Rate::new(now);
    let taken = (0..5_000).filter(|_| rate.acquire(now).is_some()).count();
    assert_eq!(taken, 2_000);
    assert_eq!(rate.acquire(now + Duration::from_secs(1)), Some(3_000));
}

/// Starts a log receiver, and returns its addresses and its log.
async fn fixture() -> (Environment, Lines<BufReader<tokio::io::DuplexStream>>) {
    let receiver = LogReceiver::bind().await;
    let mut environment = Environment::new();
    receiver.export_addresses(&mut environment);
    let (ours, theirs) = tokio::io::duplex(1 << 16);
    tokio::spawn(receiver.run(theirs));
    (environment, BufReader::new(ours).lines())
}

fn address(environment: &Environment, variable: &str) -> SocketAddr {
    environment[std::ffi::OsStr::new(variable)].to_str().unwrap().parse().unwrap()
}

#[tokio::test]
async fn messages_of_each_format_appear_in_the_log() {
    let (environment, mut log) = fixture().await;
    let (other, _) = fixture().await;
    let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let syslog = address(&environment, "KNOT_SYSLOG");
    assert_ne!(syslog, address(&other, "KNOT_SYSLOG"), "two spaces may share a network");
    udp.send_to(b"<11>app: one", syslog).await.unwrap();
    assert_eq!(log.next_line().await.unwrap().unwrap(), "error app: one");
    let gelf = address(&environment, "KNOT_GELF");
    udp.send_to(b"{\"short_message\":\"two\"}", gelf).await.unwrap();
    assert_eq!(log.next_line().await.unwrap().unwrap(), "info two");
    let mut lines = TcpStream::connect(address(&environment, "KNOT_LOG_ADDRESS")).await.unwrap();
    lines.write_all(b"three\n\nfour\r\nfive").await.unwrap();
    lines.shutdown().await.unwrap();
    for expected in ["three", "four", "five"] {
        assert_eq!(log.next_line().await.unwrap().unwrap(), expected);
    }
    let mut stream = TcpStream::connect(gelf).await.unwrap();
    stream
        .write_all(b"{\"short_message\":\"six\"}\0{\"short_message\":\"seven\"}\0")
        .await
        .unwrap();
    assert_eq!(log.next_line().await.unwrap().unwrap(), "info six");
    assert_eq!(log.next_line().await.unwrap().unwrap(), "info seven");
}

proptest! {
    /// Programs in a space may send anything.
    #[test]
    fn any_message_becomes_at_most_one_line(
        bytes in proptest::collection::vec(any::<u8>(), 0..300),
        start in prop::sample::select(vec![&b""[..], b"<14>1 ", b"<14>", b"{\"short_message\":\"", b"\x1e\x0f"]),
    ) {
        let message = [start, &bytes].concat();
        let mut chunks = Chunks::default();
        if let Some(complete) = chunks.add(&message, Instant::now()) {
            let lines = Format::ALL.iter().filter_map(|format| format.parse(&complete));
            for line in lines {
                prop_assert!(!line.contains('\n') && !line.is_empty() && line.len() < 9_000);
            }
        }
    }
}
