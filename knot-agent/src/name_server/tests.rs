//! Tests of the name server.

use hickory_resolver::proto::{
    op::{Message, Query, ResponseCode},
    rr::{Name, RecordType},
};
use proptest::prelude::*;
use tempfile::NamedTempFile;

use super::*;

const HOSTS: &str = "127.0.0.1 localhost\n::1 localhost\n10.0.0.2\tdb Test_DB # old\n\
                     10.0.0.9 db\n255.255.255.255 ended\n# 10.0.0.3 gone\n";

fn query(name: &str, kind: RecordType) -> Message {
    let mut message = Message::query();
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    message
}

fn shown(answer: &Message) -> String {
    match answer.metadata.response_code {
        ResponseCode::NoError => answer.answers.iter().map(|one| one.data.to_string()).collect(),
        code => format!("{code:?}"),
    }
}

/// Starts a server, and returns its address and its file.
fn server(hosts: &str, servers: Vec<SocketAddr>) -> (SocketAddr, NamedTempFile) {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, hosts).unwrap();
    loop {
        let socket = net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = socket.local_addr().unwrap();
        let sources = Sources { hosts: file.path().to_owned(), servers: servers.clone() };
        // The same port of TCP may be taken.
        if let Ok(served) = serve(socket, sources) {
            tokio::spawn(served);
            return (address, file);
        }
    }
}

async fn look_up(server: SocketAddr, name: &str, transport: Transport) -> Option<String> {
    let query = query(name, RecordType::A).to_vec().unwrap();
    Some(shown(&Message::from_vec(&forwarder::ask(&[server], &query, transport).await?).unwrap()))
}

#[test]
fn the_hosts_decide_each_question_about_their_names() {
    for (name, kind, expected) in [
        ("db.", RecordType::A, Some("10.0.0.2")),
        ("test_db.", RecordType::A, Some("10.0.0.2")),
        ("DB.", RecordType::A, Some("10.0.0.2")),
        ("db.dns.podman.", RecordType::A, Some("10.0.0.2")),
        ("db.", RecordType::AAAA, Some("")),
        ("db.", RecordType::MX, Some("")),
        ("localhost.", RecordType::AAAA, Some("::1")),
        ("ended.", RecordType::A, Some("NXDomain")),
        ("ended.", RecordType::AAAA, Some("NXDomain")),
        ("2.0.0.10.in-addr.arpa.", RecordType::PTR, Some("db.")),
        ("3.0.0.10.in-addr.arpa.", RecordType::PTR, None),
        ("gone.", RecordType::A, None),
        ("old.", RecordType::A, None),
        ("db.example.", RecordType::A, None),
    ] {
        let answer = answers::known(&query(name, kind), HOSTS);
        assert_eq!(answer.as_ref().map(shown).as_deref(), expected, "{name} {kind}");
    }
}

#[tokio::test]
async fn answers_follow_the_file_and_other_names_go_to_the_first_server_that_works() {
    let (failing, _empty) = server("", Vec::new());
    let (working, _far) = server("10.1.1.1 far.example db\n", Vec::new());
    let (near, file) = server(HOSTS, vec![failing, working]);
    for transport in [Transport::Udp, Transport::Tcp] {
        fs::write(&file, HOSTS).unwrap();
        assert_eq!(look_up(near, "db.", transport).await.unwrap(), "10.0.0.2");
        fs::write(&file, "10.0.0.4 db\n").unwrap();
        assert_eq!(look_up(near, "db.", transport).await.unwrap(), "10.0.0.4");
        assert_eq!(look_up(near, "far.example.", transport).await.unwrap(), "10.1.1.1");
        assert_eq!(look_up(near, "none.example.", transport).await, None);
    }
}

#[tokio::test]
async fn a_silent_server_does_not_hide_the_next_one() {
    let silent = net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let (working, _far) = server("10.1.1.1 far.example\n", Vec::new());
    let (near, _file) = server("", vec![silent.local_addr().unwrap(), working]);
    assert_eq!(look_up(near, "far.example.", Transport::Udp).await.unwrap(), "10.1.1.1");
}

#[test]
fn programs_see_one_server_and_keep_their_other_settings() {
    let before = "search dns.podman\nnameserver 10.89.0.1\nnameserver\tfd00::1 # v6\noptions edns0";
    let servers =
        |text: &str| Vec::from_iter(resolv_conf::servers(text).iter().map(|one| one.to_string()));
    assert_eq!(servers(before), ["10.89.0.1:53", "[fd00::1]:53"]);
    let after = resolv_conf::led(before, false);
    assert_eq!(servers(&after), ["127.0.0.11:53"]);
    assert!(after.contains("\nsearch dns.podman\n") && after.ends_with("\noptions edns0\n"));
    assert_eq!(servers(&resolv_conf::led(before, true))[..2], ["127.0.0.11:53", "10.89.0.1:53"]);
}

proptest! {
    #[test]
    fn a_damaged_query_gets_an_answer_with_its_id_or_none(at in 0..20_usize, byte: u8) {
        let mut bytes = query("db.", RecordType::A).to_vec().unwrap();
        bytes[at] = byte;
        if let Some(request) = answers::request(&bytes) {
            let answer = answers::known(&request, HOSTS).unwrap_or_else(|| answers::failure(&request));
            let answer = answer.to_vec().unwrap();
            prop_assert_eq!(&answer[..2], &bytes[..2]);
            prop_assert!(answers::request(&answer).is_none());
        }
    }
}
