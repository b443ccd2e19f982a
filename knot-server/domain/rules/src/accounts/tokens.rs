//! API tokens: creates, lists and deletes them.

use std::cmp::Reverse;

use knot_api::CreateToken;
use knot_core::{
    clock::Timestamp,
    id::{Author, Id},
    model::{Token, User},
    replica::{Committed, Doc, EditError, Replica},
};
use knot_server_state::{
    access::{Caller, lookup::own_account},
    app::App,
    auth::{self, Factors, NewToken},
    problem::{Code, Problem},
};

use super::{
    confined_tokens,
    restriction::{check_scopes, expiry, normal_scopes},
    sessions::Proven,
    token_keys,
};
use crate::spaces::confined::end_commands;

/// Maximum length of a token's name, in characters.
const MAX_TOKEN_NAME_LEN: usize = 100;
/// Maximum number of valid API tokens per user.
const MAX_TOKENS: usize = 100;
/// For how many days an API token is valid if its creator does not say.
const DEFAULT_DAYS: u32 = 90;
/// For how many days the API token of a sign-in is valid.
pub(super) const SIGN_IN_TOKEN_DAYS: u32 = 90;

/// Returns an error if the name of an API token is invalid.
pub fn check_name(name: &str) -> Result<(), Problem> {
    let count = name.chars().count();
    if (1..=MAX_TOKEN_NAME_LEN).contains(&count) && !name.chars().any(char::is_control) {
        return Ok(());
    }
    Err(Problem::new(
        Code::InvalidName,
        format!("invalid token name: expected 1 to {MAX_TOKEN_NAME_LEN} printable characters"),
    ))
}

/// Creates an API token of the caller, and returns its secret.
pub async fn create(
    app: &App,
    caller: &Caller,
    CreateToken { name, scopes, days, confined }: CreateToken,
) -> Result<(String, Committed<Token>), Problem> {
    let user = own_account(app, caller)?;
    check_name(&name).map_err(|problem| problem.of_field("name"))?;
    let scopes = normal_scopes(&scopes);
    let confined =
        confined.map(|wanted| confined_tokens::limits(app, caller, &wanted)).transpose()?;
    if confined.is_none() {
        check_scopes(app, caller, &user, &scopes, "create a token with these scopes")?;
    } else if !scopes.is_empty() {
        let detail = "a confined token has no scopes: leave them out";
        return Err(Problem::new(Code::InvalidValue, detail).of_field("scopes"));
    }
    let inherited = caller.credential.inherited_expiry(caller.claims, &app.replica, &user);
    let expires = inherited.into_iter().chain([expiry(days.unwrap_or(DEFAULT_DAYS))?]).min();
    let _guard = app.names.lock().await;
    if valid(app, &user).len() >= MAX_TOKENS {
        let detail =
            format!("you have reached the limit of {MAX_TOKENS} API tokens: delete one first");
        return Err(Problem::new(Code::InvalidValue, detail));
    }
    let second_factor = caller.credential.has_second_factor(&user);
    let new = NewToken { name, scopes, expires, second_factor };
    let created =
        auth::create_any_token(&app.keys, &app.replica, &user, new, confined, caller.author())
            .await;
    let (secret, committed) = created.map_err(Problem::from)?;
    tracing::info!(token = %committed.id, user = %caller.user, "API token created");
    Ok((secret, committed))
}

/// Creates the API token with which a program signs in, and returns its secret. If this server cannot
/// store it, the token is a temporary one, without a document.
pub async fn for_sign_in(
    app: &App,
    proven: &Proven,
    name: String,
) -> Result<(String, Option<Committed<Token>>), Problem> {
    let expires = Some(expiry(SIGN_IN_TOKEN_DAYS)?);
    let second_factor = proven.factors == Factors::Two;
    let new = NewToken { name, scopes: ["all".to_owned()].into(), expires, second_factor };
    if app.health.stall().is_some() {
        return Ok((auth::create_temporary_token(&app.keys, &proven.user, new)?, None));
    }
    let author = Author::User(proven.user.id().uuid());
    match auth::create_token(&app.keys, &app.replica, &proven.user, new.clone(), author).await {
        Ok((secret, committed)) => Ok((secret, Some(committed))),
        Err(auth::TokenError::Edit(EditError::Commit(_))) => {
            Ok((auth::create_temporary_token(&app.keys, &proven.user, new)?, None))
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns all API tokens of a user, also those that have ended.
pub(super) fn stored(replica: &Replica, user: Id<User>) -> Vec<Doc<Token>> {
    replica.shared_index(|token: &Doc<Token>| [token.user]).key(user).take(usize::MAX).docs
}

/// Returns the valid API tokens of a user, newest first.
pub fn valid(app: &App, user: &Doc<User>) -> Vec<Doc<Token>> {
    let (now, basis) = (Timestamp::now(), user.basis());
    let mut tokens = stored(&app.replica, user.id());
    tokens.retain(|token| {
        let expired = token.expires.is_some_and(|at| at <= now);
        token.basis == basis && !expired
    });
    tokens.sort_by_key(|token| Reverse(token.created));
    tokens
}

/// Deletes an API token of a user. Servers reject it, and the SSH keys that end with it, as soon as they learn of it.
pub async fn delete(
    app: &App,
    caller: &Caller,
    user: &Doc<User>,
    id: &str,
) -> Result<Id<Token>, Problem> {
    let token = match caller.credential {
        auth::Credential::Token { token, .. } if id == knot_api::CURRENT_TOKEN => Some(token),
        _ => id.parse::<Id<Token>>().ok(),
    };
    let token = token.and_then(|id| app.replica.get(id));
    let token = token.filter(|token| token.user == user.id());
    let token = token.ok_or_else(|| Problem::not_found("API token", id))?;
    app.replica.delete(token.id(), caller.author()).await?;
    tracing::info!(token = %token.id(), user = %user.id(), by = %caller.user, "API token deleted");
    Box::pin(token_keys::remove_ended(app, caller, user)).await;
    if token.confined {
        Box::pin(end_commands(app, caller, &token)).await?;
    }
    Ok(token.id())
}
