//! The rules for new API tokens.

use crate::{
    auth,
    problem::{Code, Problem},
};

/// Maximum length of a token's name, in characters.
const MAX_TOKEN_NAME_LEN: usize = 100;

/// Returns an error if the name of an API token is invalid.
pub(crate) fn check_token_name(name: &str) -> Result<(), Problem> {
    let count = name.chars().count();
    if (1..=MAX_TOKEN_NAME_LEN).contains(&count) && !name.chars().any(char::is_control) {
        return Ok(());
    }
    Err(Problem::new(
        Code::InvalidName,
        format!("invalid token name: expected 1 to {MAX_TOKEN_NAME_LEN} printable characters"),
    ))
}

/// Returns the problem for an API token that could not be created.
pub(crate) fn token_problem(error: auth::TokenError) -> Problem {
    match error {
        auth::TokenError::NoKey(error) => error.into(),
        auth::TokenError::Edit(error) => error.into(),
    }
}
