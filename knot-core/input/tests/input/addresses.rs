//! Addresses and URLs.

use std::net::{IpAddr, SocketAddr};

use knot_input::address::{host_port, listen, normal_domain, normal_url, origin};
use proptest::prelude::*;

use crate::{assert_refused, one_of, spelling};

fn default() -> SocketAddr {
    ([127, 0, 0, 9], 3000).into()
}

proptest! {
    #[test]
    fn an_ip_address_is_read_back(
        (ip, port) in (any::<IpAddr>(), 1..=u16::MAX),
        (scheme, spelling) in (one_of(&["", "tcp://", "udp://"]), spelling()),
    ) {
        let address = SocketAddr::new(ip, port);
        let printed = address.to_string();
        let host = printed.rsplit_once(':').unwrap().0;
        for (written, default_port) in [(printed.as_str(), 1), (host, port)] {
            let written = spelling.of(&format!("{scheme}{written}"));
            prop_assert_eq!(listen(&written, ([127, 0, 0, 1], default_port).into()), Ok(address));
            prop_assert_eq!(&host_port(&written, default_port).unwrap().to_string(), &printed);
        }
    }

    #[test]
    fn a_name_is_read_back(
        (name, port) in ("[a-z][a-z0-9-]{0,8}(\\.[a-z0-9]{1,5}){0,3}", 1..=u16::MAX),
        spelling in spelling(),
    ) {
        let printed = format!("{name}:{port}");
        prop_assert_eq!(&host_port(&spelling.of(&name), port).unwrap().to_string(), &printed);
        let url = normal_url(&spelling.of(&format!("https://{printed}/")), None);
        prop_assert!(url.starts_with("https://") && !url.ends_with('/'));
        prop_assert_eq!(origin(&url), host_port(&printed, 1));
        prop_assert_eq!(normal_domain(&spelling.of(&format!("*.{name}."))), name);
    }
}

#[test]
fn short_forms_listen_where_other_programs_do() {
    for (written, address) in [
        ("localhost:80", "127.0.0.1:80"),
        (":80", "[::]:80"),
        ("*:80", "[::]:80"),
        ("0.0.0.0:80", "0.0.0.0:80"),
        ("80", "127.0.0.9:80"),
        ("::", "[::]:3000"),
        ("http://127.0.0.1:0/", "127.0.0.1:0"),
    ] {
        assert_eq!(listen(written, default()).unwrap().to_string(), address);
    }
}

#[test]
fn what_would_not_work_is_refused() {
    for text in ["", "knot.example:80", "127.0.0.1:70000", "https://127.0.0.1:80", "::1:3000"] {
        assert_refused(listen(text, default()), "an IP address of this machine");
    }
    for text in
        ["", ":80", "7300", "10.0.0.256", "a b", "a:0", "a:b", "a/b:1", "me@a", "fd00::1:7300"]
    {
        assert_refused(host_port(text, 1), "HOST:PORT");
    }
    assert_refused(origin("https://a/knot"), "path");
    assert_refused(origin("https://a?b"), "path");
    assert_refused(origin("ftp://a"), "http://");
    assert_refused(origin("https://me:secret@a"), "https://HOST");
    assert!(origin("http://[::]:3000").unwrap().is_wildcard());
}
