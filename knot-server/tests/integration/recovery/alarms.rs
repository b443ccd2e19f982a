//! Alarms, messages and heartbeats, with an HTTP server and a mail server that receive them.

use std::sync::Arc;

use axum::{
    Router,
    http::{HeaderMap, StatusCode, Uri, header},
};
use knot_test_support::{cluster::TestCluster, wait::eventually};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
};

use crate::api::fixture::{Cluster, Server, http, start_server};

type Received<T> = Arc<Mutex<Vec<T>>>;

/// Starts an HTTP server that refuses its first request. Returns its URL, and the path and body of all
/// requests.
async fn web_server() -> (String, Received<(String, Value)>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, received) =
        (format!("http://{}", listener.local_addr().unwrap()), Received::default());
    let requests = Arc::clone(&received);
    let router = Router::new().fallback(async move |uri: Uri, body: String| {
        let mut requests = requests.lock();
        requests.push((uri.to_string(), serde_json::from_str(&body).unwrap_or_default()));
        if requests.len() == 1 { StatusCode::BAD_GATEWAY } else { StatusCode::OK }
    });
    tokio::spawn(axum::serve(listener, router).into_future());
    (url, received)
}

/// Starts a mail server. Returns its URL, and the lines that it receives.
async fn mail_server() -> (String, Received<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, received) =
        (format!("smtp://{}", listener.local_addr().unwrap()), Received::default());
    let transcript = Arc::clone(&received);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            stream.write_all(b"220 ready\r\n").await.unwrap();
            let (mut lines, mut in_data) = (BufReader::new(stream).lines(), false);
            while let Ok(Some(line)) = lines.next_line().await {
                in_data = line == "DATA" || (in_data && line != ".");
                let reply = match &*line {
                    "DATA" => "354 continue\r\n",
                    _ if in_data => "",
                    "RCPT TO:<closed@example.org>" => "550 no such mailbox\r\n",
                    "RCPT TO:<full@example.org>" => "452 over quota\r\n",
                    _ => "250 ok\r\n",
                };
                transcript.lock().push(line);
                lines.get_mut().write_all(reply.as_bytes()).await.ok();
            }
        }
    });
    (url, received)
}

async fn sign_in_page(server: &Server) -> String {
    http().get(server.url("/sign-in")).send().await.unwrap().text().await.unwrap()
}

#[tokio::test]
async fn a_message_reaches_the_channels_and_the_pages_of_all_servers() {
    let cluster = Cluster::start().await;
    let [root, _] = cluster.admins().await;
    let ((web, requests), (smtp, mail)) = (web_server().await, mail_server().await);
    let channel = |kind: &str, url: &str| json!({"target": {"kind": kind, "url": url, "from": "knot@example.org", "to": ["ops@example.org"]}});
    root.put("/channels/chat", channel("webhook", &format!("{web}/secret"))).await.ok();
    root.put("/channels/watch", channel("heartbeat", &format!("{web}/ping"))).await.ok();
    root.put("/channels/mail", channel("email", &smtp)).await.ok();
    for (url, remedy) in [
        ("smtp://a:b@localhost", "smtps://"),
        ("smtps://a:b/c@localhost", "%2F"),
        ("smtps://localhost:1/c@localhost", "%2F"),
    ] {
        let refused = root.put("/channels/x", channel("email", url)).await;
        assert!(refused.text.contains(remedy), "{}", refused.text);
        refused.problem("invalid_value");
    }
    root.put("/channels/x", channel("webhook", "file:///etc/passwd"))
        .await
        .problem("invalid_value");
    assert!(!root.get("/channels").await.ok().to_string().contains("secret"));
    let tested = root.post("/channels/chat/test", json!({})).await.ok();
    assert_eq!(tested["deliveries"][0]["error"], "the response was 502 Bad Gateway");

    root.post("/banner", json!({"message": "Athens is down"})).await.ok();
    assert_eq!(requests.lock()[1].1["subject"], "[knot] Athens is down");
    assert!(
        mail.lock()
            .iter()
            .any(|line| line.starts_with("Message-ID") && line.ends_with("@example.org>"))
    );
    for line in ["RCPT TO:<ops@example.org>", "Subject: [knot] Athens is down", "Athens is down"] {
        assert!(mail.lock().iter().any(|received| received == line), "{mail:?}");
    }
    cluster.sync().await;
    assert!(sign_in_page(&cluster.b).await.contains("Athens is down"));
    root.delete("/banner").await.ok();
    cluster.sync().await;
    assert!(!sign_in_page(&cluster.b).await.contains("Athens is down"));

    knot_server_monitoring::notifications::heartbeat(cluster.b.app.keys.keyring()).await;
    let paths: Vec<_> = requests.lock().iter().map(|(path, _)| path.clone()).collect();
    assert_eq!(paths, ["/secret", "/secret", "/ping"]);
}

#[tokio::test]
async fn a_refused_recipient_does_not_keep_an_email_from_the_others() {
    let (server, (url, mail)) = (start_server().await, mail_server().await);
    let root = server.root().await;
    let to = ["closed@example.org", "ops@example.org", "full@example.org"];
    let target = json!({"kind": "email", "url": url, "from": "knot@example.org", "to": to});
    root.put("/channels/mail", json!({"target": target})).await.ok();
    let tested = root.post("/channels/mail/test", json!({})).await.ok();
    let error = tested["deliveries"][0]["error"].as_str().unwrap();
    for part in ["only 1 of 3", "closed@example.org", "no such mailbox", "full@example.org"] {
        assert!(error.contains(part), "{error}");
    }
    assert_eq!(mail.lock().iter().filter(|line| *line == "DATA").count(), 1);
}

/// Starts a server that refuses what Google Chat and Teams refuse, at paths that begin with their
/// names. Returns its URL, and the path and body of the requests that it accepts.
async fn chat_server() -> (String, Received<(String, Value)>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, received) =
        (format!("http://{}", listener.local_addr().unwrap()), Received::default());
    let accepted = Arc::clone(&received);
    let router = Router::new().fallback(async move |uri: Uri, headers: HeaderMap, body: String| {
        let (service, body) =
            (uri.path().split('/').nth(1).unwrap(), body.parse::<Value>().unwrap());
        let is_valid = match service {
            "google-chat" => body.as_object().unwrap().keys().eq(["text"]),
            "teams" => body["attachments"][0]["content"]["type"] == "AdaptiveCard",
            _ => body["text"].is_string(),
        };
        if !is_valid || !headers[header::USER_AGENT].to_str().unwrap().starts_with("knot-server/") {
            return (
                StatusCode::BAD_REQUEST,
                format!("Unknown name\n\x1b at {uri} {}", "x".repeat(9_000)),
            );
        }
        accepted.lock().push((service.to_owned(), body));
        (StatusCode::OK, String::new())
    });
    tokio::spawn(axum::serve(listener, router).into_future());
    (url, received)
}

#[test]
#[ignore = "slow"]
fn each_chat_gets_its_format_and_a_channel_that_fails_is_reported() {
    let cluster = TestCluster::start_custom(2, |_, server| {
        server.set("KNOT_HTTP_URL", "http://knot.example.net")
    });
    let ((url, accepted), (smtp, mail)) =
        (cluster.block_on(chat_server()), cluster.block_on(mail_server()));
    let run = |arguments: &[&str]| cluster.knot(0, arguments);
    let set = |name: &str, options: &[&str]| {
        let url = format!("{url}/{name}/t0ps3cret?key=als0s3cret");
        run(&[&["channel", "set", name, "webhook", &url], options].concat())
    };
    set("slack", &["--format", "slack", "--delay", "0"]);
    set("teams", &["--format", "teams"]);
    set("google-chat", &[]);

    let refusal =
        String::from_utf8(cluster.user(0).output("channel test google-chat").stderr).unwrap();
    assert!(
        refusal.contains("400 Bad Request: Unknown name at /") && refusal.contains("--format"),
        "{refusal}"
    );
    assert!(!refusal.contains("s3cret") && refusal.len() < 600, "{refusal}");
    let report =
        cluster.wait_for_doctor(1, "The channel google-chat did not accept the last message");
    assert!(report.contains("Unknown name"), "{report}");
    eventually("an alarm on another channel", || {
        accepted
            .lock()
            .iter()
            .find(|(_, body)| body.to_string().contains("channel google-chat"))
            .map(drop)
    });

    set("google-chat", &["--format", "google-chat"]);
    assert!(run(&["channel", "ls"]).contains("webhook (google-chat)"));
    let addresses = ["--from", "knot@example.org", "--to", "ops@example.org"];
    for (name, url) in [("mail", smtp.clone()), ("named", smtp + "/relay.example.com")] {
        run(&[&["channel", "set", name, "email", &url], &addresses[..]].concat());
    }
    run(&["notify", "<!channel> R&D"]);
    let first_line = |service: &str, pointer: &str| {
        let accepted = accepted.lock();
        let (_, body) = accepted
            .iter()
            .find(|(to, body)| to == service && body.to_string().contains("!channel"))
            .unwrap();
        body.pointer(pointer).unwrap().as_str().unwrap().lines().next().unwrap().to_owned()
    };
    assert_eq!(first_line("slack", "/text"), "&lt;!channel&gt; R&amp;D");
    assert_eq!(first_line("google-chat", "/text"), "<!channel> R&D");
    assert_eq!(first_line("teams", "/attachments/0/content/body/0/text"), "<!channel> R&D");
    for greeting in ["EHLO knot.example.net", "EHLO relay.example.com"] {
        assert!(mail.lock().iter().any(|line| line == greeting), "{mail:?}");
    }
    cluster.wait_for_doctor(1, "nothing is wrong");
}

#[test]
#[ignore = "slow"]
fn both_sides_of_a_partition_raise_alarms_and_resolve_them() {
    let cluster = TestCluster::start();
    let (url, requests) = cluster.block_on(web_server());
    let set = ["channel", "set", "pager", "webhook", &url, "--delay", "4"];
    cluster.knot(0, &set);
    eventually("all servers to know the channel", || {
        (1..3).all(|n| cluster.text(n, "/channels").contains("pager")).then_some(())
    });
    let wait_for = |state: &str| {
        let mut keys = eventually(state, || {
            let requests = requests.lock();
            let accepted = requests.iter().skip(1);
            let alarms = accepted.flat_map(|(_, body)| body["alarms"].as_array().unwrap());
            let alarms = alarms.filter(|alarm| alarm["state"] == state);
            let keys: Vec<_> =
                alarms.map(|alarm| alarm["key"].as_str().unwrap().to_owned()).collect();
            (keys.len() >= 3).then_some(keys)
        });
        keys.sort();
        assert_eq!(keys, ["offline/alpha", "offline/beta", "offline/gamma"], "{state}");
    };
    cluster.isolate(0);
    wait_for("raised");
    cluster.heal();
    wait_for("resolved");
    // No server has sent them a second time.
    wait_for("raised");
}
