//! Proxies, their exceptions, and mirrors.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use knot_input::outbound::{Mirrors, NoProxy, Outbound, Proxy};
use proptest::prelude::*;

use crate::assert_refused;

fn with_variables(variables: &[(&str, &str)]) -> Outbound {
    Outbound::of_variables(|name| {
        variables.iter().find(|one| one.0 == name).map(|one| one.1.to_owned())
    })
}

proptest! {
    #[test]
    fn any_password_reaches_the_proxy(password in "[ -~äß€]{0,20}") {
        let proxy = Proxy::parse(r"CORP\anna@proxy:3128").unwrap().with_password(Some(password.clone()));
        let again = Proxy::parse(&proxy.secret_url()).unwrap();
        let login = BASE64_STANDARD.encode(format!(r"CORP\anna:{password}"));
        assert_eq!(again.authorization(), Some(format!("Basic {login}")));
        assert_eq!(format!("{again:?}"), "http://proxy:3128");
    }
}

#[test]
fn a_proxy_is_read_as_users_write_it() {
    for (text, url) in [
        (" HTTP://Proxy:3128/\r\n", "http://proxy:3128"),
        ("proxy", "http://proxy:80"),
        ("[fd00::1]:8080", "http://[fd00::1]:8080"),
        ("http://a@b.org:P@s/#?: @proxy:1", "http://a%40b.org:P%40s%2F%23%3F%3A%20@proxy:1"),
        ("a:x://y@proxy:1", "http://a:x%3A%2F%2Fy@proxy:1"),
        ("a:100%ab@proxy:1", "http://a:100%25ab@proxy:1"),
    ] {
        assert_eq!(Proxy::parse(text).unwrap().secret_url(), url);
    }
    for text in
        ["", "a:hunter2", "socks5://a:hunter2@b", "https://b", "http://b/proxy.pac", "b:99999"]
    {
        let error = Proxy::parse(text).unwrap_err().to_string();
        assert!(error.contains("http://") && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn exceptions_cover_domains_networks_and_loopback() {
    let list = NoProxy::parse("*.Corp.test; .lan, 10.0.0.0/9 fd00::/8|[2001:db8::1],").unwrap();
    assert_eq!(list.to_string(), "corp.test,lan,10.0.0.0/9,fd00::/8,2001:db8::1");
    for host in
        "corp.test A.corp.test. 10.127.0.1 [fd12::1] 2001:db8::1 localhost 127.0.0.2 ::1".split(' ')
    {
        assert!(list.covers(host), "{host}");
    }
    for host in ["acorp.test", "corp.test.org", "10.128.0.1", "2001:db8::2", "localhost.org"] {
        assert!(!list.covers(host) && NoProxy::parse("*").unwrap().covers(host), "{host}");
    }
    for entry in ["10.*", "10.0.0.0/33", "git:443", "https://git", "<local>", "."] {
        assert_refused(NoProxy::parse(entry), entry);
    }
}

#[test]
fn the_setting_overrides_the_variables_and_advice_names_the_one_in_use() {
    let mut outbound = with_variables(&[
        ("https_proxy", "u:hunter2@a:1"),
        ("ALL_PROXY", "b:2"),
        ("NO_PROXY", "<local>,lan"),
    ]);
    let ports = |outbound: &Outbound| {
        [
            "https://u:p@x.test:8/a@lan",
            "http://[fd00::1]",
            "https://git.lan",
            "http://localhost:4318/",
            "smtp://x",
        ]
        .map(|url| outbound.proxy_for(url).map(|proxy| proxy.address.port))
    };
    assert_eq!(ports(&outbound), [Some(1), Some(2), None, None, None]);
    assert!(outbound.proxy.is_none(), "spaces get no proxy from the variables");
    let advice = outbound.advice_on_status("https://x.test/hunter2", 403).unwrap();
    assert!(
        advice.contains("http://a:1 of `https_proxy`") && !advice.contains("hunter2"),
        "{advice}"
    );

    outbound.proxy = Proxy::parse("c:3").ok();
    assert_eq!(ports(&outbound), [Some(3), Some(3), None, None, None]);
    assert!(outbound.advice("https://x.test", "refused").unwrap().contains("`outbound.no_proxy`"));
    assert_eq!(outbound.advice("https://git.lan", "refused"), None);
    assert_eq!(outbound.advice_on_status("https://x.test", 404), None);
}

#[test]
fn a_mirror_replaces_the_host_and_adds_its_path() {
    let mirrors = Mirrors::parse("GHCR.io = https://m.test/a/b/, docker.io=m.test:5000").unwrap();
    assert_eq!(mirrors.find("ghcr.io", "x/y"), Some(("m.test", "a/b/x/y".to_owned())));
    assert_eq!(mirrors.find("docker.io", "x"), Some(("m.test:5000", "x".to_owned())));
    assert_eq!(mirrors.find("quay.io", "x"), None);
    for list in ["m.test", "a=", "a/b=m", "a=http://m", "a=m/../x", "a=m,a=n", "a=u:p@m"] {
        assert_refused(Mirrors::parse(list), "mirror");
    }
}
