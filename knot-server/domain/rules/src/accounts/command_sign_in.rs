//! Signs the `knot` command in through a browser, as OAuth does for native programs (RFC 8252).
//!
//! The command keeps a random *verifier*, and gives the browser its hash, the *challenge*. If the user
//! approves, the browser gets a *code*: a new API token, sealed for that challenge. The code reaches the
//! command on the user's own machine, or by the user's hand.
//!
//! A link from an attacker gains nothing, since no request returns the code for a challenge. A code in a
//! log or in the browser's history is useless without the verifier. Servers store nothing but the token,
//! so each step can go through another one.

use std::time::Duration;

use knot_api::{ApproveCommand, CreateToken};
use knot_core::{
    clock::Timestamp,
    id::Id,
    model::Token,
    replica::Committed,
    secrets::{OpenError, Sealed, SecretLocation},
};
use knot_server_state::{
    access::{Caller, lookup::own_account},
    app::App,
    auth::roles::ALL_SCOPES,
    problem::{Code, Problem},
};

use super::tokens::{self, SIGN_IN_TOKEN_DAYS};

/// How long a code is valid.
const CODE_LIFETIME: Duration = Duration::from_secs(10 * 60);

/// Returns an error unless the name and the challenge can be those of a command.
pub fn check(ApproveCommand { name, challenge }: &ApproveCommand) -> Result<(), Problem> {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    if challenge.len() != 64 || !challenge.bytes().all(is_digit) {
        let detail = "invalid challenge: expected 64 hexadecimal digits; open the complete link \
                      that `knot login` has printed";
        return Err(Problem::new(Code::InvalidValue, detail).of_field("challenge"));
    }
    tokens::check_name(name)
}

/// Creates an API token that may do what the caller may, and returns its code.
pub async fn approve(
    app: &App,
    caller: &Caller,
    wanted: ApproveCommand,
) -> Result<(String, Committed<Token>), Problem> {
    check(&wanted)?;
    let ApproveCommand { name, challenge } = wanted;
    let user = own_account(app, caller)?;
    let scopes = match caller.credential.scopes(caller.claims, &app.replica, &user) {
        None => vec![ALL_SCOPES.to_owned()],
        Some(_) => caller.permissions.iter().map(|one| one.as_str().to_owned()).collect(),
    };
    let token = CreateToken { name, scopes, days: Some(SIGN_IN_TOKEN_DAYS), confined: None };
    let (secret, committed) = tokens::create(app, caller, token).await?;
    let content = format!("{} {secret}", Timestamp::now().plus(CODE_LIFETIME).0);
    let sealed = app.keys.keyring().seal(location(&challenge), content.as_bytes());
    let sealed = sealed.map_err(|error| Problem::new(Code::Busy, error.to_string()))?;
    Ok((sealed.to_string(), committed))
}

/// Returns the API token in a code, if the code was created for this verifier.
pub fn redeem(app: &App, code: &str, verifier: &str) -> Result<String, Problem> {
    let invalid = || {
        let detail = "invalid code: it is incomplete, has expired, or belongs to another \
                      `knot login`; open the link again";
        Problem::new(Code::InvalidLink, detail)
    };
    let sealed: Sealed = code.parse().map_err(|_| invalid())?;
    let challenge = ApproveCommand::challenge_for(verifier);
    let content =
        app.keys.keyring().open(location(&challenge), &sealed).map_err(|error| match error {
            OpenError::NoKey(_) => {
                Problem::behind("this server does not hold the key of the code yet: try again")
            }
            _ => invalid(),
        })?;
    token_in(content.expose(), Timestamp::now()).ok_or_else(invalid)
}

/// Returns the token in the content of a code, unless the code has expired.
fn token_in(content: &[u8], now: Timestamp) -> Option<String> {
    let (until, token) = str::from_utf8(content).ok()?.split_once(' ')?;
    (now <= Timestamp(until.parse().ok()?)).then(|| token.to_owned())
}

/// Returns the location for which a code is sealed. No document has it.
fn location(challenge: &str) -> SecretLocation<'_> {
    SecretLocation { doc: Id::<Token>::default().into(), field: challenge }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_expires() {
        assert_eq!(token_in(b"1000 knot_a", Timestamp(1_000)).as_deref(), Some("knot_a"));
        assert_eq!(token_in(b"1000 knot_a", Timestamp(1_001)), None);
    }
}
