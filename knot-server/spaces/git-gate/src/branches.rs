//! Asks a git host for its branches, on behalf of a review. No program in a space takes part in this.

use std::time::Duration;

use knot_core::{
    id::Id,
    model::{Space, User},
    replica::Doc,
    secrets::Keyring,
};
use knot_input::repository::Url;
use reqwest::header::HeaderMap;
use tokio::time::timeout;

use super::{
    access::Access,
    host::{Hosts, Refusal},
    refs::{Branches, Reader},
    route::UPLOAD_PACK,
};

const TIME_LIMIT: Duration = Duration::from_secs(10);
/// Maximum size of the list up to its last branch, in bytes.
const MAX_LIST: usize = 16 << 20;

/// Returns the branches of a repository that a space may use.
///
/// `pusher` is the user whose confined token has pushed from the space to this repository, if any. While she owns the
/// space, her review does not depend on that token.
///
/// # Errors
/// Returns the reason, for users.
pub async fn branches(
    keyring: &Keyring,
    space: &Doc<Space>,
    url: &Url,
    pusher: Option<Id<User>>,
) -> Result<Branches, String> {
    let access = Access::of_review(keyring, space, url, pusher)?;
    let listed = timeout(TIME_LIMIT, list(&access)).await;
    let listed = listed.map_err(|_| "the git host has not answered in time: try again")?;
    listed.map_err(|Refusal(_, why)| why)
}

async fn list(access: &Access) -> Result<Branches, Refusal> {
    let mut response = Hosts::default().refs(access, UPLOAD_PACK, HeaderMap::new()).await?;
    let (mut reader, mut size) = (Reader::default(), 0);
    while let Ok(Some(chunk)) = response.chunk().await {
        size += chunk.len();
        match reader.add(&chunk) {
            Ok(true) => return Ok(reader.found),
            Ok(false) if size <= MAX_LIST => {}
            _ => break,
        }
    }
    Err(Refusal::failed("the git host's list of branches is incomplete or too long: try again"))
}
