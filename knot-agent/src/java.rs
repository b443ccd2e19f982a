//! Leads Java to the gate, or to the proxy of the space's home. Java ignores the usual variables.
//!
//! Each JVM prints `JAVA_TOOL_OPTIONS`, so a proxy with a login is left out. Services get no options.

use std::{
    ffi::OsStr,
    net::{Ipv4Addr, Ipv6Addr},
};

use knot_input::{address::HostPort, outbound::Proxy};
use knot_protocol::agent::{gate, outbound::CA_VARIABLE};

use crate::program::Environment;

const VARIABLE: &str = "JAVA_TOOL_OPTIONS";
/// The option without which Maven 3.9 ignores Java's proxy.
const MAVEN: &str = "-Daether.connector.http.useSystemProperties=true";

fn value<'a>(environment: &'a Environment, name: &str) -> &'a str {
    environment.get(OsStr::new(name)).and_then(|value| value.to_str()).unwrap_or_default()
}

/// Returns whether the space has a gate, or its home's `outbound` settings. Ask before [`CA_VARIABLE`] is removed.
pub(crate) fn is_proxy_from_knot(environment: &Environment) -> bool {
    value(environment, "https_proxy") == gate::proxy()
        || environment.contains_key(OsStr::new(CA_VARIABLE))
}

/// Translates `http_proxy`, `https_proxy` and `no_proxy` into options for Java.
pub(crate) fn add_options(environment: &mut Environment) {
    let option = |scheme: &str| {
        let proxy = Proxy::parse(value(environment, &format!("{scheme}_proxy"))).ok()?;
        let HostPort { host, port, .. } = &proxy.address;
        let options = format!("-D{scheme}.proxyHost={host} -D{scheme}.proxyPort={port} ");
        proxy.user().is_none().then_some(options)
    };
    let proxies = String::from_iter(["http", "https"].into_iter().filter_map(option));
    if proxies.is_empty() {
        return;
    }
    let entries = value(environment, "no_proxy").split(',').map(str::trim);
    let direct =
        entries.flat_map(patterns).fold("127.*|[::1]".to_owned(), |all, one| all + "|" + &one);
    // The options of the image come last, and win.
    let own = value(environment, VARIABLE);
    let options = format!("{proxies}-Dhttp.nonProxyHosts={direct} {MAVEN} {own}");
    environment.insert(VARIABLE.into(), options.trim_end().into());
}

/// Returns Java's patterns for an entry of `no_proxy`. There are none for a network of IPv6.
fn patterns(entry: &str) -> Vec<String> {
    let name = entry.trim_start_matches(['*', '.']);
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if let Some((address, bits)) = entry.split_once('/') {
        network(address, bits).unwrap_or_default()
    } else if entry == "*" || entry.parse::<Ipv4Addr>().is_ok() {
        vec![entry.to_owned()]
    } else if entry.parse::<Ipv6Addr>().is_ok() {
        vec![format!("[{entry}]")]
    } else if !name.is_empty() && name.bytes().all(is_plain) {
        vec![name.to_owned(), format!("*.{name}")]
    } else {
        Vec::new()
    }
}

/// Returns at most 128 patterns that cover a network of IPv4. Java only compares text.
fn network(address: &str, bits: &str) -> Option<Vec<String>> {
    let octets = address.parse::<Ipv4Addr>().ok()?.octets();
    let bits = bits.parse::<usize>().ok().filter(|bits| (1..=32).contains(bits))?;
    let count = bits.div_ceil(8);
    let (last, before) = octets.get(..count)?.split_last()?;
    let start = String::from_iter(before.iter().map(|octet| format!("{octet}.")));
    let (free, end) = ((1_u8 << (count * 8 - bits)) - 1, if count < 4 { ".*" } else { "" });
    Some(((*last & !free)..=(*last | free)).map(|octet| format!("{start}{octet}{end}")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn environment(pairs: &[(&str, &str)]) -> Environment {
        pairs.iter().map(|&(name, value)| (name.into(), value.into())).collect()
    }

    fn options(pairs: &[(&str, &str)]) -> String {
        let mut all = environment(pairs);
        add_options(&mut all);
        value(&all, VARIABLE).to_owned()
    }

    #[test]
    fn java_and_maven_use_the_proxy_except_for_the_space_itself() {
        let gate = gate::proxy();
        let gate = gate.as_str();
        assert_eq!(
            options(&[
                ("http_proxy", gate),
                ("https_proxy", gate),
                ("no_proxy", "db"),
                (VARIABLE, "-Xmx1g")
            ]),
            "-Dhttp.proxyHost=127.0.0.1 -Dhttp.proxyPort=61080 -Dhttps.proxyHost=127.0.0.1 -Dhttps.proxyPort=61080 \
             -Dhttp.nonProxyHosts=127.*|[::1]|db|*.db -Daether.connector.http.useSystemProperties=true -Xmx1g"
        );
        let company = options(&[("http_proxy", ""), ("https_proxy", "http://proxy.example:3128")]);
        assert!(company.starts_with("-Dhttps.proxyHost=proxy.example -Dhttps.proxyPort=3128 "));
        assert_eq!(options(&[("https_proxy", "http://knot:hidden@proxy.example:3128")]), "");
    }

    #[test]
    fn the_proxy_of_an_image_is_not_from_knot() {
        let (gate, other) = (gate::proxy(), ("https_proxy", "http://proxy.example:3128"));
        assert!(is_proxy_from_knot(&environment(&[("https_proxy", gate.as_str())])));
        assert!(is_proxy_from_knot(&environment(&[other, (CA_VARIABLE, "")])));
        assert!(!is_proxy_from_knot(&environment(&[other])));
    }

    #[test]
    fn exceptions_keep_their_meaning() {
        for (entry, expected) in [
            (".example.org", "example.org|*.example.org"),
            ("*", "*"),
            ("10.1.2.3", "10.1.2.3"),
            ("fd00::1", "[fd00::1]"),
            ("10.0.0.0/8", "10.*"),
            ("172.17.0.0/15", "172.16.*|172.17.*"),
            ("10.1.2.3/31", "10.1.2.2|10.1.2.3"),
            ("10.1.2.3/33", ""),
            ("a -Db", ""),
            ("", ""),
        ] {
            assert_eq!(patterns(entry).join("|"), expected, "{entry}");
        }
    }
}
