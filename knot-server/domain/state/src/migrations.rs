//! Reads the credentials that earlier releases have issued. Users hold them, and they never expire.

use knot_core::{
    id::Id,
    model::{Token, User},
};
use uuid::Uuid;

/// Decodes the payload of an API token of release `0fe145f`, which knew neither resets nor second factors: two ids and
/// 16 random bytes.
pub(crate) fn first_token(payload: &[u8]) -> Option<(Id<Token>, Id<User>)> {
    let (token, rest) = payload.split_first_chunk::<16>()?;
    let (user, random) = rest.split_first_chunk::<16>()?;
    let (token, user) = (Uuid::from_bytes(*token), Uuid::from_bytes(*user));
    (random.len() == 16).then(|| (Id::from_uuid(token), Id::from_uuid(user)))
}
