//! Lets the local space of `knot-server dev --repo` reach a git host on the server's own machine.

use std::{
    env,
    net::{IpAddr, SocketAddr, UdpSocket},
    path::Path,
    time::Duration,
};

use knot_input::repository::Url;
use serde_json::Value;
use tokio::{process::Command, time::timeout};

/// How long the server may take to report its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(30);
const SSH_PORT: u16 = 22;

/// Returns the entry of `outgoing` without which a local space would not reach a repository.
///
/// Only the isolation level `full` keeps a space from its machine, and only that level supports `outgoing`.
pub(super) async fn entry(url: &Url, data: &Path) -> Option<String> {
    let address = address(url).filter(|address| UdpSocket::bind((address.ip(), 0)).is_ok())?;
    let mut status = Command::new(env::current_exe().ok()?);
    status.args(["status", "--json", "--data"]).arg(data).kill_on_drop(true);
    let output = timeout(STATUS_TIMEOUT, status.output()).await.ok()?.ok()?;
    let status: Value = serde_json::from_slice(&output.stdout).ok()?;
    is_fully_isolated(&status).then(|| address.to_string())
}

/// Returns the address of a git host, if `outgoing` can allow it. A name has none: its owner could point it here.
fn address(url: &Url) -> Option<SocketAddr> {
    let ip = url.host().parse::<IpAddr>().ok()?.to_canonical();
    let parsed = reqwest::Url::parse(&url.to_string()).ok();
    let port = parsed.and_then(|parsed| parsed.port_or_known_default()).unwrap_or(SSH_PORT);
    (!ip.is_loopback() && !ip.is_unspecified()).then_some(SocketAddr::new(ip, port))
}

fn is_fully_isolated(status: &Value) -> bool {
    let mut servers = status.get("servers").and_then(Value::as_array).into_iter().flatten();
    servers.any(|server| {
        let text = |path: &str| server.pointer(path).and_then(Value::as_str);
        text("/contact") == Some("this") && text("/status/local_isolation") == Some("full")
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_entry_is_one_port_of_an_ip_address_other_than_loopback() {
        for (url, expected) in [
            ("http://192.0.2.1:8080/team/app", Some("192.0.2.1:8080")),
            ("https://192.0.2.1/team/app", Some("192.0.2.1:443")),
            ("ssh://git@192.0.2.1:2222/team/app", Some("192.0.2.1:2222")),
            ("git@192.0.2.1:team/app", Some("192.0.2.1:22")),
            ("http://127.0.0.1:8080/team/app", None),
            ("https://git.example/team/app", None),
        ] {
            let found = address(&Url::parse(url).unwrap()).map(|address| address.to_string());
            assert_eq!(found.as_deref(), expected, "{url}");
        }
    }

    #[test]
    fn only_the_level_of_this_server_counts() {
        let none = json!({"none": {"reason": "no namespaces"}});
        for (level, expected) in [(json!("full"), true), (json!("files"), false), (none, false)] {
            let status = json!({"servers": [
                {"contact": "linked", "status": {"local_isolation": "full"}},
                {"contact": "this", "status": {"local_isolation": level}},
            ]});
            assert_eq!(is_fully_isolated(&status), expected);
        }
    }
}
