//! API tokens.
//!
//! Once a token's document has arrived, the hash in it decides. A token that contains no scopes
//! lasts an hour without its document, and gets `behind` if its scopes could change the response.

use std::collections::BTreeSet;

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use knot_core::{
    clock::Timestamp,
    id::{Author, Id},
    model::{Basis, Token, User},
    replica::{Committed, Doc, EditError, Replica},
};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::{
    Claims, Credential, Fields, Keys, LEEWAY, NoKey, Rejection, UNKNOWN_TOKEN_LIFETIME,
    keys::{Purpose, Signed},
    known,
    roles::{Permission, Permissions},
};
use crate::{migrations, problem::Problem};

/// The prefix of API tokens, so that users and secret scanners recognise them.
pub const TOKEN_PREFIX: &str = "knot_";
/// The flag of a token whose owner had signed in with a second factor.
const SECOND_FACTOR: u8 = 1;
/// The flag of a token whose scopes include the owner's spaces. Servers that know neither its
/// claims nor its document accept it for these spaces.
const OWN_SPACES: u8 = 2;
/// The flag of a confined token. Only its document can say what it may do.
///
/// An earlier release must not take it for an ordinary token. So it has a purpose of its own, and its stored hash
/// has a prefix. Its id has no time, so no server waits for its document on trust.
const CONFINED: u8 = 4;

/// An API token to create.
#[derive(Clone, Debug, Default)]
pub struct NewToken {
    /// The purpose of the token.
    pub name: String,
    /// The token's scopes: names of permissions, or `all`.
    pub scopes: BTreeSet<String>,
    /// When it expires; `None` for never.
    pub expires: Option<Timestamp>,
    /// Whether its owner has signed in with a second factor.
    pub second_factor: bool,
}

/// No API token could be created.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// This server cannot sign it.
    #[error(transparent)]
    NoKey(#[from] NoKey),
    /// Its document could not be written.
    #[error("cannot write the token")]
    Edit(#[from] EditError),
}

impl From<TokenError> for Problem {
    fn from(error: TokenError) -> Self {
        match error {
            TokenError::NoKey(error) => error.into(),
            TokenError::Edit(error) => error.into(),
        }
    }
}

/// Creates an API token for a user. Only the returned text contains the secret.
///
/// # Errors
/// This server has not received a session key yet, or the document could not be written.
pub async fn create_token(
    keys: &Keys,
    replica: &Replica,
    user: &Doc<User>,
    new: NewToken,
    author: Author,
) -> Result<(String, Committed<Token>), TokenError> {
    create_any_token(keys, replica, user, new, None, author).await
}

/// Like [`create_token`]. With `confined`, the token has no scopes, but the limits in that value.
pub async fn create_any_token(
    keys: &Keys,
    replica: &Replica,
    user: &Doc<User>,
    new: NewToken,
    confined: Option<Token>,
    author: Author,
) -> Result<(String, Committed<Token>), TokenError> {
    let (id, text) = sign(keys, user, &new, confined.is_some())?;
    let (basis, user) = (user.basis(), user.id());
    let hash = hash_of(&text, confined.is_some());
    let put = replica.put::<Token, _>(id, author, move |token| {
        if let Some(limits) = confined {
            token.set(Token::confined, true);
            limits.templates.iter().for_each(|template| token.insert(Token::templates, template));
            limits.secrets.iter().for_each(|secret| token.insert(Token::secrets, secret));
            for (url, secret) in &limits.repositories {
                token.put(Token::repositories, url, *secret);
            }
            limits.push.iter().for_each(|branch| token.insert(Token::push, branch));
            token.set_sparse(Token::max_spaces, limits.max_spaces);
            token.set_sparse(Token::ttl, limits.ttl);
            token.set_sparse(Token::dotfiles, limits.dotfiles);
        }
        token.set(Token::name, new.name);
        token.set(Token::user, user);
        token.set(Token::hash, hash);
        token.set(Token::basis, basis);
        for scope in &new.scopes {
            token.insert(Token::scopes, scope);
        }
        token.set(Token::created, Timestamp::now());
        token.set(Token::expires, new.expires);
        Ok(())
    });
    Ok((text, put.await?))
}

/// Creates an API token without a document, for a server that cannot store one. Nobody can list or
/// delete it, so it expires soon.
pub fn create_temporary_token(
    keys: &Keys,
    user: &Doc<User>,
    new: NewToken,
) -> Result<String, NoKey> {
    let expires = Some(Timestamp::now().plus(UNKNOWN_TOKEN_LIFETIME));
    sign(keys, user, &NewToken { expires, ..new }, false).map(|(_, text)| text)
}

/// Returns the id and the text of a new API token.
fn sign(
    keys: &Keys,
    user: &Doc<User>,
    new: &NewToken,
    is_confined: bool,
) -> Result<(Id<Token>, String), NoKey> {
    let (id, purpose, kind) = match is_confined {
        true => (Uuid::new_v4(), Purpose::ConfinedToken, CONFINED),
        false => (Uuid::now_v7(), Purpose::Token, 0),
    };
    let id = Id::<Token>::from_uuid(id);
    // Nobody can forge the token with a session key alone: the random part is in no document.
    let random: [u8; 16] = rand::random();
    let (token, owner) = (*id.uuid().as_bytes(), *user.id().uuid().as_bytes());
    let own_spaces = Permissions::of_scopes(&new.scopes).contains(Permission::OwnSpaces);
    let second_factor = if new.second_factor { SECOND_FACTOR } else { 0 };
    let flags = [kind | second_factor | if own_spaces { OWN_SPACES } else { 0 }];
    // They come last, where release `ff38aad` ignores them.
    let claims = Claims::new(&new.scopes, new.expires).to_bytes();
    let payload = [&token[..], &owner, &user.basis().to_bytes(), &flags, &random, &claims].concat();
    let text = format!("{TOKEN_PREFIX}{}", keys.sign(purpose, &payload)?);
    Ok((id, text))
}

/// Returns the credential of an API token, and its claims if it has any. Its document decides whether
/// the token is valid. Until that has arrived, its signature does: with claims for all scopes, and
/// without them if the token may use its owner's spaces.
///
/// # Errors
/// The token is not valid, or this server does not have the key that signed it yet.
pub fn read_token(
    keys: &Keys,
    replica: &Replica,
    text: &str,
) -> Result<(Credential, Option<Claims>), Rejection> {
    let signed = text.strip_prefix(TOKEN_PREFIX).and_then(Signed::decode);
    let signed = signed.ok_or(Rejection::Invalid)?;
    let first_format = migrations::first_token(&signed.payload).map(|(token, user)| Payload {
        token,
        user,
        basis: Basis::default(),
        flags: 0,
        claims: None,
    });
    if let Some(Payload { token, .. }) = first_format {
        // Its signature proves nothing to this version, so only its document can.
        drop(known(replica, token)?);
    }
    let Payload { token, user, basis, flags, claims } =
        first_format.or_else(|| Payload::decode(&signed.payload)).ok_or(Rejection::Invalid)?;
    let is_confined = flags & CONFINED != 0;
    match replica.get(token) {
        Some(document) if document.user == user && document.hash == hash_of(text, is_confined) => {}
        Some(_) => return Err(Rejection::Invalid),
        None if is_confined => {
            keys.check(Purpose::ConfinedToken, &signed)?;
            return Err(known(replica, token).err().unwrap_or(Rejection::Behind));
        }
        None => {
            // A removed server knows the retired keys. So only a document can prove what they signed.
            let retired = keys.check(Purpose::Token, &signed)?.retired;
            if retired || (claims.is_none() && flags & OWN_SPACES == 0) {
                drop(known(replica, token)?);
            }
        }
    }
    let second_factor = flags & SECOND_FACTOR != 0;
    Ok((Credential::Token { user, token, basis, second_factor }, claims))
}

/// The signed part of a token, without its random bytes.
struct Payload {
    token: Id<Token>,
    user: Id<User>,
    basis: Basis,
    flags: u8,
    /// `None` in tokens of earlier releases.
    claims: Option<Claims>,
}

impl Payload {
    fn decode(payload: &[u8]) -> Option<Self> {
        let mut fields = Fields(payload);
        let (token, user, basis) = (fields.id()?, fields.id()?, fields.basis()?);
        let [flags] = fields.take()?;
        let _random: [u8; 16] = fields.take()?;
        Some(Self { token, user, basis, flags, claims: Claims::decode(&mut fields) })
    }
}

/// Returns whether a credential is an API token whose document should have arrived long ago.
pub(crate) fn is_overdue(replica: &Replica, credential: Credential, now: Timestamp) -> bool {
    matches!(credential, Credential::Token { token, .. }
        if now > unknown_until(token) && replica.get(token).is_none())
}

/// Returns the time by which the document of a token reaches every server that is not cut off.
pub(super) fn unknown_until(token: Id<Token>) -> Timestamp {
    let created = token.uuid().get_timestamp().map_or(0, |at| {
        let (seconds, nanos) = at.to_unix();
        i64::try_from(seconds * 1_000).unwrap_or_default() + i64::from(nanos / 1_000_000)
    });
    Timestamp(created).plus(UNKNOWN_TOKEN_LIFETIME).plus(LEEWAY)
}

fn hash_of(text: &str, is_confined: bool) -> String {
    let prefix = if is_confined { "confined:" } else { "" };
    format!("{prefix}{}", BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(text)))
}

/// Returns the token in the value of an `Authorization` header.
pub fn bearer(value: &str) -> Option<&str> {
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some(token.trim())
}
