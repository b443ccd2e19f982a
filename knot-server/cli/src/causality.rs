//! The newest causality token of each cluster, so that each command sees what the previous one
//! wrote, through any server.
//!
//! Responses carry a causality token, and the next request sends it back. The file is optional:
//! without it, a response can be older, but never wrong. Tokens are stored under a hash of the API
//! token, not under a URL, because an API token belongs to one cluster, which has many URLs.

use std::io::{self, IsTerminal as _, Write as _};

use knot_protocol::clock::Timestamp;
use reqwest::header::HeaderMap;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::address::Address;
use super::config::ConfigDir;
use super::text::{clean, short_hex};
use knot_api::{
    BEHIND_HEADER, BEHIND_REASON_HEADER, BEHIND_URL_HEADER, BehindReason, CAUSALITY_HEADER,
    STALLED_HEADER, UNKNOWN_HOLDER,
};

/// Name of the file in the config directory.
const FILE: &str = "seen.json";

/// Maximum number of clusters in the file.
const MAX_CLUSTERS: usize = 16;

/// Maximum length of a causality token, in bytes. Servers reject longer headers.
const MAX_TOKEN_LEN: usize = 16 * 1024;

/// How long not to try a holder again that did not respond, in milliseconds.
const AVOID_TIME: i64 = 5 * 60 * 1_000;

/// Maximum number of holders to avoid.
const MAX_AVOIDED: usize = 32;

/// The mark of a response from a server that lacks changes that this client has seen, or that has stalled.
#[derive(Clone, Debug)]
pub(crate) struct Mark {
    pub(crate) reason: BehindReason,
    /// The names of the servers that hold the changes.
    names: Vec<String>,
    /// Their addresses, as the server reports them.
    pub(crate) urls: Vec<Address>,
}

impl Mark {
    /// Returns the mark in the headers of a response, if there is one.
    pub(crate) fn of(headers: &HeaderMap) -> Option<Self> {
        let names =
            values(headers, BEHIND_HEADER).flat_map(|names| names.split(',')).map(str::trim);
        let reason = match values(headers, BEHIND_REASON_HEADER).find_map(BehindReason::from_name) {
            None | Some(BehindReason::Slow) if headers.contains_key(STALLED_HEADER) => {
                BehindReason::Stalled
            }
            reason => reason?,
        };
        Some(Self {
            reason,
            names: names.filter(|name| *name != UNKNOWN_HOLDER).map(clean).collect(),
            urls: values(headers, BEHIND_URL_HEADER).flat_map(Address::parse).collect(),
        })
    }
}

fn values<'a>(headers: &'a HeaderMap, name: &'static str) -> impl Iterator<Item = &'a str> {
    headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok())
}

/// The newest causality token of one cluster, in memory and in the file.
#[derive(Debug)]
pub(crate) struct CausalityStore {
    config_dir: Option<ConfigDir>,
    key: String,
    token: Option<String>,
    avoided: Vec<Avoided>,
    /// The mark of the last response.
    mark: Option<Mark>,
    /// The reasons for which this command has printed a note.
    printed: Vec<BehindReason>,
}

/// The address of a holder that did not respond, and when, in milliseconds since 1970.
type Avoided = (String, i64);

#[derive(Default, Serialize, Deserialize)]
struct Entries {
    entries: Vec<Entry>,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    key: String,
    token: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    avoided: Vec<Avoided>,
}

impl CausalityStore {
    /// Loads the causality token for the cluster of this API token.
    pub(crate) fn load(config_dir: Option<ConfigDir>, api_token: &str) -> Self {
        let key = cluster_key(api_token);
        let entries = read(config_dir.as_ref());
        let entry = entries.entries.into_iter().find(|entry| entry.key == key);
        let (token, avoided) =
            entry.map(|entry| (Some(entry.token), entry.avoided)).unwrap_or_default();
        let (mark, printed) = (None, Vec::new());
        Self { config_dir, key, token, avoided, mark, printed }
    }

    /// Returns the token to send.
    pub(crate) fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    /// Takes the token and the mark from the headers of a response.
    pub(crate) fn read(&mut self, headers: &HeaderMap) {
        self.mark = Mark::of(headers);
        if let Some(token) = values(headers, CAUSALITY_HEADER).next() {
            self.store(token);
        }
    }

    /// Returns the mark of the last response.
    pub(crate) fn mark(&self) -> Option<&Mark> {
        self.mark.as_ref()
    }

    /// Prints the note for a mark to stderr, unless this command has already printed a similar one.
    pub(crate) fn print_once(&mut self, Mark { reason, names, .. }: &Mark) {
        if !self.printed.contains(reason) {
            self.printed.push(*reason);
            let notice = reason.notice(&names.iter().map(String::as_str).collect::<Vec<_>>());
            // A terminal may be in raw mode.
            let end = if io::stderr().is_terminal() { "\r\n" } else { "\n" };
            // If stderr is closed, nobody can learn of it.
            let _ = write!(io::stderr(), "knot: note: {notice}{end}");
        }
    }

    /// Remembers that a holder did not respond, so that the next commands do not wait for it.
    pub(crate) fn avoid(&mut self, holder: &Address) {
        self.avoided.insert(0, (holder.to_string(), Timestamp::now().0));
        self.avoided.truncate(MAX_AVOIDED);
        self.save();
    }

    /// Whether a holder did not respond a short time ago.
    pub(crate) fn avoids(&self, holder: &Address) -> bool {
        let (holder, now) = (holder.to_string(), Timestamp::now().0);
        let is_recent = |at: &i64| (0..AVOID_TIME).contains(&now.saturating_sub(*at));
        self.avoided.iter().any(|(address, at)| *address == holder && is_recent(at))
    }

    fn store(&mut self, token: &str) {
        if token.is_empty() || token.len() > MAX_TOKEN_LEN || self.token.as_deref() == Some(token) {
            return;
        }
        self.token = Some(token.to_owned());
        self.save();
    }

    fn save(&self) {
        let Some(config_dir) = &self.config_dir else { return };
        let mut entries = read(Some(config_dir)).entries;
        entries.retain(|entry| entry.key != self.key);
        if let Some(token) = &self.token {
            let (key, avoided) = (self.key.clone(), self.avoided.clone());
            entries.push(Entry { key, token: token.clone(), avoided });
        }
        let excess = entries.len().saturating_sub(MAX_CLUSTERS);
        entries.drain(..excess);
        if let Ok(text) = serde_json::to_string(&Entries { entries }) {
            let _ = config_dir.write(FILE, &text);
        }
    }
}

/// Returns the key under which files store a cluster: a hash of the API token.
pub(crate) fn cluster_key(api_token: &str) -> String {
    short_hex(&Sha256::digest(api_token.as_bytes()), 16)
}

fn read(config_dir: Option<&ConfigDir>) -> Entries {
    let text = config_dir.and_then(|config_dir| config_dir.read(FILE).ok().flatten());
    text.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default()
}
