//! The content of a webhook's request or of an email.

use serde::Serialize;

use super::alarms::{Alarm, State};

/// A message for a channel. Webhooks receive it as JSON.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Message {
    /// The name of the server that sends it.
    server: String,
    /// A summary in one line.
    pub(super) subject: String,
    /// The complete message. Many chat services show the field with this name.
    pub(super) text: String,
    alarms: Vec<Alarm>,
}

impl Message {
    /// Returns a message of one line.
    pub fn plain(server: &str, line: &str) -> Self {
        Self::new(server, line, line, Vec::new())
    }

    /// Returns one message for several alarms; `None` if there are none.
    pub fn of_alarms(server: &str, alarms: &[Alarm]) -> Option<Self> {
        let subject = match alarms.split_first()? {
            (only, []) => headline(only),
            (first, more) => format!("{} (and {} more)", headline(first), more.len()),
        };
        let paragraph =
            |alarm: &Alarm| format!("{}\n{}", headline(alarm), alarm.advice).trim_end().to_owned();
        let paragraphs: Vec<_> = alarms.iter().map(paragraph).collect();
        Some(Self::new(server, &subject, &paragraphs.join("\n\n"), alarms.to_vec()))
    }

    fn new(server: &str, subject: &str, text: &str, alarms: Vec<Alarm>) -> Self {
        Self {
            server: server.to_owned(),
            subject: format!("[knot] {subject}"),
            text: format!("{text}\n\nSent by the knot server {server}."),
            alarms,
        }
    }
}

fn headline(alarm: &Alarm) -> String {
    let label = match alarm.state {
        State::Raised => "Problem",
        State::Repeated => "Still a problem",
        State::Resolved => "Resolved",
    };
    format!("{label}: {}", alarm.what)
}
