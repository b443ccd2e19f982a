//! A client of the example `flags`.

use std::{net::SocketAddr, time::Duration};

use serde_json::Value;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::{Instant, interval, timeout},
};

use crate::cluster::fixture::TIMEOUT;

#[derive(Clone, Copy)]
pub(super) struct Client {
    pub(super) address: SocketAddr,
    pub(super) user: &'static str,
}

#[derive(Debug)]
pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) etag: Option<String>,
    pub(super) body: String,
}

impl Answer {
    #[track_caller]
    pub(super) fn check(&self, status: u16, part: &str) {
        assert!(self.status == status && self.body.contains(part), "{self:?}");
    }

    pub(super) fn json(&self) -> Value {
        self.check(200, "");
        serde_json::from_str(&self.body).unwrap()
    }
}

impl Client {
    /// Sends a request such as `PUT /flags/dark`.
    pub(super) async fn send(self, request: &str, etag: Option<&str>, body: &str) -> Answer {
        let condition = etag.map(|etag| format!("if-match: {etag}\r\n")).unwrap_or_default();
        let request = format!(
            "{request} HTTP/1.0\r\n{condition}x-user: {}\r\ncontent-type: application/json\r\n\
             content-length: {}\r\n\r\n{body}",
            self.user,
            body.len()
        );
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        timeout(TIMEOUT, stream.read_to_string(&mut answer)).await.expect("no answer").unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        Answer {
            status: head.split(' ').nth(1).unwrap().parse().unwrap(),
            etag: head.lines().find_map(|line| line.strip_prefix("etag: ")).map(str::to_owned),
            body: body.to_owned(),
        }
    }

    pub(super) async fn get(self, path: &str) -> Answer {
        self.send(&format!("GET {path}"), None, "").await
    }

    /// Reads JSON, changes it, and puts it back.
    pub(super) async fn change(self, path: &str, change: impl FnOnce(&mut Value)) {
        let seen = self.get(path).await;
        let mut body = seen.json();
        change(&mut body);
        let (request, body) = (format!("PUT {path}"), body.to_string());
        self.send(&request, seen.etag.as_deref(), &body).await.check(200, "");
    }

    /// Waits for a successful answer that `holds` accepts.
    pub(super) async fn wait_for(self, path: &str, holds: impl Fn(&Answer) -> bool) -> Answer {
        let (deadline, mut polls) = (Instant::now() + TIMEOUT, interval(Duration::from_millis(50)));
        loop {
            polls.tick().await;
            let answer = self.get(path).await;
            if answer.status == 200 && holds(&answer) {
                return answer;
            }
            assert!(Instant::now() < deadline, "{path} at {} is still {answer:?}", self.address);
        }
    }
}

/// Waits until all members have the same version of a document.
pub(super) async fn agree(members: [Client; 3], path: &str) {
    let (deadline, mut polls) = (Instant::now() + TIMEOUT, interval(Duration::from_millis(50)));
    loop {
        polls.tick().await;
        let mut answers = Vec::new();
        for member in members {
            answers.push(member.get(path).await);
        }
        if answers.iter().all(|one| one.status == 200 && one.etag == answers[0].etag) {
            return;
        }
        assert!(Instant::now() < deadline, "the members differ in {path}: {answers:#?}");
    }
}
