//! Receipts: signed statements that a caller could enter a space.
//!
//! No server watches a lasting stream while it waits. So its agent and its client keep a receipt, with which any server
//! can tell them that the right has ended, and why. A receipt grants nothing.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use knot_core::{
    clock::Timestamp,
    id::Id,
    model::{Role, Space},
    replica::{CausalityToken, Doc, Replica},
    schema::Entity,
    wire,
};
use knot_rights::groups_of;
use serde::{Deserialize, Serialize};

use super::{
    caller::Caller,
    revocation::{Tie, why_excluded, why_invalid},
};
use crate::{
    app::App,
    auth::{Claims, Credential, NoKey, Rejection},
};

/// Maximum number of groups in a receipt, and of roles. It must fit the headers that proxies accept.
const MAX_LISTED: usize = 8;

/// The content of a receipt.
#[derive(Debug, Serialize, Deserialize)]
pub struct Receipt {
    credential: Credential,
    claims: Option<Claims>,
    space: Id<Space>,
    tie: Tie,
    /// The changes that have given the right. A server without them would mistake the right for one that has ended.
    seen: CausalityToken,
}

impl Receipt {
    /// Returns the receipt for a caller who has entered a space, as `SPACE_ID.CONTENT.SIGNATURE`.
    pub fn issue(app: &App, caller: &Caller, space: &Doc<Space>) -> Result<String, NoKey> {
        let receipt = Self {
            credential: caller.credential,
            claims: caller.claims,
            space: space.id(),
            tie: Tie::of(caller.user, space),
            seen: sources(&app.replica, caller, space),
        };
        let content = BASE64_URL_SAFE_NO_PAD.encode(wire::encode(&receipt).unwrap_or_default());
        let signed = format!("{}.{content}", space.id());
        Ok(format!("{signed}.{}", app.keys.sign_receipt(&signed)?))
    }

    /// Returns the content of a receipt, if a server of this cluster has issued it.
    pub fn read(app: &App, text: &str) -> Option<Self> {
        let (signed, signature) = text.rsplit_once('.')?;
        let (_, content) =
            signed.split_once('.').filter(|_| app.keys.has_signed_receipt(signed, signature))?;
        wire::decode(&BASE64_URL_SAFE_NO_PAD.decode(content).ok()?).ok()
    }

    /// Returns why the right has ended; `None` if it has not, or if this server cannot tell.
    pub async fn loss(&self, app: &App) -> Option<&'static str> {
        let caller = Caller::with_claims(app, self.credential, self.claims).ok();
        self.loss_of(app, caller.as_ref()).await
    }

    /// Like [`Receipt::loss`], for a request with its caller. A receipt alone never identifies a request.
    pub(super) async fn loss_of(&self, app: &App, caller: Option<&Caller>) -> Option<&'static str> {
        app.refuse_if_stalled().ok()?;
        for (doc, heads) in self.seen.entries() {
            app.replica.holds(doc, heads).await.ok()?.then_some(())?;
        }
        match self.credential.check_with(self.claims, &app.replica, Timestamp::now()) {
            Err(Rejection::Invalid) => Some(why_invalid(app, self.credential)),
            Err(Rejection::Behind | Rejection::UnknownKey) => None,
            Ok(_) => {
                let caller = caller.filter(|caller| caller.credential == self.credential)?;
                let is_excluded = !caller.may_still_enter(app, self.space);
                is_excluded.then(|| why_excluded(app, caller.user, self.space, Some(self.tie)))
            }
        }
    }
}

/// Returns the versions of the documents from which a caller's right to a space follows.
fn sources(replica: &Replica, caller: &Caller, space: &Doc<Space>) -> CausalityToken {
    let (user, mut groups) = (replica.get(caller.user), groups_of(replica, caller.user));
    groups.retain(|group| !group.roles.is_empty());
    let own = user.iter().flat_map(|user| &user.roles);
    let names = own.chain(groups.iter().flat_map(|group| &group.roles));
    let roles = names.filter_map(|name| replica.get(name.parse::<Id<Role>>().ok()?));
    let mut seen = CausalityToken::new();
    add(&mut seen, roles);
    add(&mut seen, groups);
    add(&mut seen, user.into_iter().chain(replica.get(space.owner())));
    if let Credential::Token { token, .. } = caller.credential {
        add(&mut seen, replica.get(token));
    }
    seen.add(space.id().into(), space.heads());
    seen
}

fn add<E: Entity>(seen: &mut CausalityToken, docs: impl IntoIterator<Item = Doc<E>>) {
    for doc in docs.into_iter().take(MAX_LISTED) {
        seen.add(doc.id().into(), doc.heads());
    }
}
