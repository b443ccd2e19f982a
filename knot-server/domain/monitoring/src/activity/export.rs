//! Sends entries to a syslog server: RFC 5424 over TCP, with the framing of RFC
//! 6587. Each message is an entry as JSON.
//!
//! Syslog has no confirmations, so entries can be lost if the connection breaks. The numbers in their
//! ids show which ones.
//!
//! The connection is not encrypted. A local relay, such as rsyslog or Vector, can forward the entries with TLS.

use std::{collections::BTreeMap, io, time::Duration};

use knot_api::{ActivityEntry, ActivityOutcome};
use tokio::{
    io::AsyncWriteExt as _,
    net::TcpStream,
    time::{sleep, timeout},
};

use super::{Log, Peers};

/// Maximum number of entries to send at once.
const MAX_ENTRIES: i64 = 500;
/// How often to look for new entries.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before connecting again.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Time limit for connecting, and for sending.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);

/// Priorities: facility `log audit` (13), severity `informational` (6) or `warning` (4).
const INFORMATIONAL: u8 = 13 * 8 + 6;
const WARNING: u8 = 13 * 8 + 4;

/// Exports entries, until the future is dropped.
pub(super) async fn run(log: &Log, peers: &dyn Peers, to: &str) {
    loop {
        if let Err(error) = send(log, peers, to).await {
            tracing::warn!(to, %error, "cannot export the activity log, will try again");
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn send(log: &Log, peers: &dyn Peers, to: &str) -> io::Result<()> {
    let mut stream = timeout(SEND_TIMEOUT, TcpStream::connect(to)).await??;
    loop {
        let mut unexported = Vec::new();
        for server in peers.to_export() {
            let entries = log.with_store(move |store| store.unexported(server, MAX_ENTRIES)).await;
            unexported.extend(entries.map_err(io::Error::other)?);
        }
        // Writing to a connection that the other side has closed succeeds once.
        if matches!(stream.try_read(&mut [0]), Ok(0)) {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        if unexported.is_empty() {
            sleep(POLL_INTERVAL).await;
            continue;
        }
        let entries = unexported.iter().map(|(chain, number, body)| body.entry(*chain, *number));
        let text: String = entries.map(|entry| frame(&entry)).collect();
        timeout(SEND_TIMEOUT, stream.write_all(text.as_bytes())).await??;
        let last: BTreeMap<_, _> =
            unexported.iter().map(|(chain, number, _)| (*chain, *number)).collect();
        let note = log.with_store(move |store| {
            last.into_iter().try_for_each(|(chain, number)| store.set_exported(chain, number))
        });
        note.await.map_err(io::Error::other)?;
    }
}

/// Returns an entry as a syslog message, after its length.
fn frame(entry: &ActivityEntry) -> String {
    let priority = match entry.outcome {
        ActivityOutcome::Done => INFORMATIONAL,
        ActivityOutcome::Refused | ActivityOutcome::Unclear => WARNING,
    };
    let (time, host) = (&entry.time, &entry.server.name);
    let text = serde_json::to_string(entry).unwrap_or_default();
    let message = format!("<{priority}>1 {time} {host} knot - activity - {text}");
    format!("{} {message}", message.len())
}

#[cfg(test)]
mod tests {
    use knot_api::ActivityObject;

    use super::*;

    #[test]
    fn messages_follow_rfc_5424_and_begin_with_their_length() {
        let server = ActivityObject { name: "berlin-1".to_owned(), ..ActivityObject::default() };
        let time = "2026-11-22T14:25:04.123Z".to_owned();
        let entry = ActivityEntry { time, server, ..ActivityEntry::default() };
        let frame = frame(&entry);
        let (length, message) = frame.split_once(' ').unwrap();
        assert_eq!(length.parse(), Ok(message.len()));
        let header = "<110>1 2026-11-22T14:25:04.123Z berlin-1 knot - activity - {";
        assert!(message.starts_with(header), "{message}");
    }
}
