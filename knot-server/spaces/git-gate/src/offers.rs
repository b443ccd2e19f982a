//! Reads a git host's reply to a batch of Git LFS, and writes the reply for a space. These are pure functions.
//!
//! Any text of the host can contain the token. So the space gets only its numbers and dates.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The header of a transfer that has its sealed [`Offer`].
pub(super) const OFFER: &str = "knot-offer";
/// The message that replaces a host's own error about a file.
pub(super) const MISSING: &str = "the git host lacks or refuses this file";

/// A file in Git LFS.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Object {
    pub(super) oid: String,
    pub(super) size: u64,
}

#[derive(Deserialize)]
struct Offers {
    objects: Vec<Offer>,
}

/// A host's answer about one file. An upload has no actions if the host has the file.
#[derive(Serialize, Deserialize)]
pub(super) struct Offer {
    pub(super) oid: String,
    pub(super) authenticated: Option<bool>,
    actions: Option<BTreeMap<String, Action>>,
    pub(super) error: Option<Failure>,
}

/// A request that a host asks for.
#[derive(Serialize, Deserialize)]
pub(super) struct Action {
    pub(super) href: String,
    pub(super) header: Option<BTreeMap<String, String>>,
    expires_in: Option<i64>,
    expires_at: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Failure {
    code: u16,
}

impl Offer {
    pub(super) fn action(&self, name: &str) -> Option<&Action> {
        self.actions.as_ref()?.get(name)
    }
}

/// Parses the reply to a batch. It drops the parser's error, which could quote the token.
pub(super) fn parse(reply: &[u8]) -> Option<Vec<Offer>> {
    serde_json::from_slice::<Offers>(reply).ok().map(|offers| offers.objects)
}

/// Returns the answer about one file for a space. `base` is the gate's address for the files of the repository.
pub(super) fn answer(
    offers: &[Offer],
    operation: &str,
    Object { oid, size }: &Object,
    base: &str,
    seal: impl FnOnce(&Offer) -> String,
) -> Value {
    let code = match offers.iter().find(|offer| offer.oid == *oid) {
        None => 404,
        Some(Offer { error: Some(Failure { code }), .. }) => *code,
        Some(offer) => {
            let Some(action) = offer.action(operation) else {
                return json!({"oid": oid, "size": size});
            };
            // Git LFS replaces an expired offer with its next batch.
            let actions = json!({operation: {
                "href": format!("{base}/{oid}/{size}"),
                "header": {OFFER: seal(offer)},
                "expires_in": action.expires_in,
                "expires_at": action.expires_at.as_deref().filter(|text| is_date(text)),
            }});
            return json!({"oid": oid, "size": size, "authenticated": true, "actions": actions});
        }
    };
    json!({"oid": oid, "size": size, "error": {"code": code, "message": MISSING}})
}

/// Returns whether a text has only the characters of a time in RFC 3339, and so cannot repeat a token.
fn is_date(text: &str) -> bool {
    text.contains(':') && text.bytes().all(|byte| b"0123456789-:.+TZ".contains(&byte))
}
