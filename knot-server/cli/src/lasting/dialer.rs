//! Makes the attempts to resume one stream, and decides which failure ends it.
//!
//! A refusal counts only when it is repeated, through another server if there is one. A server that is cut off may not
//! know the token, the share or the last start. And an agent refuses an attempt that failover has delivered twice.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use knot_api::routes::{self, Entry};
use knot_api::{Desired, Space};
use knot_lasting::{Link, Redial};
use tokio::time::timeout;
use uuid::Uuid;

use super::history::History;
use super::link;
use super::way::{Miss, Way};
use crate::client::Client;
use crate::failure::{Exit, Failure};

/// How long a question about the space may take.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(2);

/// The request of one stream.
pub(super) struct Dialer {
    client: Client,
    way: Rc<Way>,
    entry: Entry<1>,
    space: String,
    /// The parameters of each attempt, except for its number.
    query: Vec<(String, String)>,
    history: Arc<History>,
    /// The number of attempts in a row without a response.
    silences: Cell<u64>,
    /// Whether an attempt was refused since the last link.
    is_in_doubt: Cell<bool>,
}

impl Dialer {
    pub(super) fn new(
        client: Client,
        way: Rc<Way>,
        entry: Entry<1>,
        space: &str,
        query: &[(&str, &str)],
        stream: Uuid,
        history: Arc<History>,
    ) -> Self {
        let query = query.iter().map(|&(name, value)| (name.to_owned(), value.to_owned()));
        let query = query.chain([("stream".to_owned(), stream.to_string())]).collect();
        let (space, silences, is_in_doubt) = (space.to_owned(), Cell::new(0), Cell::new(false));
        Self { client, way, entry, space, query, history, silences, is_in_doubt }
    }

    /// Makes the attempt with this number.
    pub(super) async fn dial(&self, number: u64) -> Result<Link, Redial> {
        if let Some(why) = self.history.space_end() {
            return Err(Redial::Never(why.to_owned()));
        }
        let attempt = Box::pin(self.attempt(number));
        match self.way.take(&self.client, &self.silences, attempt).await {
            Ok(link) => {
                self.is_in_doubt.set(false);
                Ok(link)
            }
            Err(miss) => Err(self.judge(miss).await),
        }
    }

    async fn attempt(&self, number: u64) -> Result<Link, Miss> {
        let (target, number) = (self.target(self.entry), number.to_string());
        let query = self.query.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let query = Vec::from_iter(query.chain([("attempt", number.as_str())]));
        match link::open(&self.client, &target, &query, &self.history).await {
            Ok(Ok(linked)) => Ok(linked.link),
            Ok(Err(why)) => Err(Miss::Refused(why)),
            Err(failure) if is_denial(&failure) => Err(Miss::Denied(failure)),
            Err(failure) => Err(Miss::Later(failure.to_string())),
        }
    }

    async fn judge(&self, miss: Miss) -> Redial {
        let is_repeated =
            matches!(miss, Miss::Denied(_) | Miss::Refused(_)) && self.is_in_doubt.replace(true);
        match miss {
            Miss::Silent => Redial::Later("no server responds".to_owned()),
            Miss::Denied(failure) if is_repeated => Redial::Never(self.explain(&failure).await),
            Miss::Refused(why) if is_repeated => {
                self.history.note_refusal();
                Redial::Never(why)
            }
            Miss::Denied(failure) => Redial::Later(failure.to_string()),
            Miss::Later(why) | Miss::Refused(why) => Redial::Later(why),
        }
    }

    /// Returns the message for a denial. That of the server is meant for a new stream.
    async fn explain(&self, denial: &Failure) -> String {
        if denial.has_code("not_found") {
            return "the space was deleted, or is no longer shared with you".to_owned();
        }
        if !denial.has_code("not_running") {
            return denial.to_string();
        }
        let why = match self.read_space().await.map(|space| space.desired) {
            Some(Desired::Stopped) => "the space was stopped",
            _ => "the space is no longer running",
        };
        self.history.note_space_end(why);
        why.to_owned()
    }

    async fn read_space(&self) -> Option<Space> {
        let target = self.target(routes::GET_SPACE);
        let response = timeout(QUESTION_TIMEOUT, self.client.get::<Space>(&target)).await;
        Some(response.ok()?.ok()?.value)
    }

    fn target(&self, entry: Entry<1>) -> routes::Target {
        entry.at([self.space.as_str()])
    }
}

/// Returns whether waiting cannot help. Anything unknown may pass, such as the sign-in page of a hotel's network.
fn is_denial(failure: &Failure) -> bool {
    match failure.exit() {
        Exit::NotAllowed | Exit::NotFound => true,
        Exit::Conflict => !failure.has_code("home_unreachable"),
        // The client has tried all other servers that it knows.
        _ => failure.has_code("server_removed"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lost_right_or_space_is_a_denial() {
        for (status, code, expected) in [
            (401, "unauthenticated", true),
            (403, "forbidden", true),
            (403, "port_closed", true),
            (404, "not_found", true),
            (409, "not_running", true),
            (503, "server_removed", true),
            (409, "home_unreachable", false),
            (500, "internal", false),
            (502, "agent_unreachable", false),
            (503, "behind", false),
            (503, "busy", false),
            (503, "draining", false),
        ] {
            let failure = Failure::with_status(status, code, "No", "");
            assert_eq!(is_denial(&failure), expected, "{code}");
        }
        assert!(!is_denial(&Failure::unreachable("")) && !is_denial(&Failure::not_knot("")));
    }
}
