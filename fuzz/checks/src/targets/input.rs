//! The reader of text, and each grammar. Whatever is accepted has a canonical form that means the same.

#[path = "../../../../knot-agent/src/inside/link.rs"]
mod link;

use knot_input::{address, days, duration, keyword, lookalike, path, pem, size, ssh_keys, text};

use self::link::Link;

fn check_values(text: &str) {
    if let Ok(bytes) = size::parse(text) {
        assert_eq!(size::parse(&size::format(bytes)), Ok(bytes));
    }
    if let Ok(seconds) = duration::parse_seconds(text) {
        assert_eq!(duration::parse_seconds(&duration::format(seconds)), Ok(seconds));
    }
    if let Ok(count) = size::parse_cpus(text) {
        assert_eq!(size::parse_cpus(&format!("{count}m")), Ok(count));
    }
    if let Ok(all) = days::parse(text) {
        assert!(all.last().is_some_and(|last| *last < 7));
    }
    if let Ok((from, to)) = days::parse_hours(text) {
        assert!(from < 24 * 60 && to <= 24 * 60);
    }
    for parsed in [address::host_port(text, 1), address::origin(text)].into_iter().flatten() {
        assert_eq!(address::host_port(&parsed.to_string(), 2), Ok(parsed));
    }
    if let Ok(parsed) = address::listen(text, ([127, 0, 0, 1], 1).into()) {
        assert_eq!(address::listen(&parsed.to_string(), parsed), Ok(parsed));
    }
    for normal in [path::normal, keyword::normal, keyword::capability] {
        assert_eq!(normal(&normal(text)), normal(text));
    }
    assert!(lookalike::in_line(text).is_none() || !text.is_ascii());
}

fn check_keys(text: &str) {
    if let Ok(lines) = ssh_keys::parse(text) {
        assert!(!ssh_keys::is_private(text) && !lines.is_empty());
        assert!(lines.iter().all(|line| !line.contains('\n')), "{lines:?}");
    }
}

/// A link can neither control a terminal nor add to a request, and a delivery stays on one port of loopback.
fn check_links(text: &str) {
    let first = Link::parse("http://localhost:81/").expect("the address is valid");
    let next = first.redirect(text);
    if let Some(next) = &next {
        assert!(next.is_plain() && next.server.port == 81 && !next.own_addresses().is_empty());
    }
    for link in next.into_iter().chain(Link::parse(text).ok()) {
        let url = link.url();
        assert!(url.starts_with("http://") || url.starts_with("https://"), "{url:?}");
        assert!(url.bytes().all(|byte| byte.is_ascii_graphic()), "{url:?}");
        assert!(!link.authority.contains(['@', '\\']), "{url:?}");
        assert!(link.target().starts_with('/') && !link.target().contains('#'), "{url:?}");
        assert!(link.own_addresses().iter().all(|ip| ip.is_loopback()), "{url:?}");
        assert_eq!(Link::parse(&url), Ok(link));
    }
}

pub fn check(bytes: &[u8]) {
    for read in [pem::certificates, pem::private_key] {
        if let Ok(plain) = read(bytes) {
            assert_eq!(read(plain.as_bytes()), Ok(plain));
        }
    }
    assert!(!text::read_line(bytes).is_ok_and(|line| line.contains('\n')));
    check_links(&String::from_utf8_lossy(bytes));
    if let Ok(text) = text::decode(bytes) {
        assert!(!text.contains("\r\n") && !text.contains('\0'));
        check_values(&text);
        check_keys(&text);
    }
}
