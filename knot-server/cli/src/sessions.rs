//! `knot session`: lists everything with which a user can sign in, and ends sign-in sessions.

use clap::{Args, Subcommand};
use serde_json::json;

use super::client::{ApiResponse, EMPTY};
use super::context::Context;
use super::credentials::{Owner, expiry, expiry_or_never};
use super::failure::Failure;
use super::keys::key_table;
use super::text::{clean, table};
use super::time::age;
use super::tokens::token_table;
use knot_api::{Credentials, Passkey, SecondFactor, Session, routes};

#[derive(Debug, Args)]
pub(crate) struct Sessions {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List sign-in sessions, API tokens, SSH keys and passkeys (default)
    #[command(visible_alias = "list")]
    Ls {
        #[command(flatten)]
        owner: Owner,
    },
    /// End a sign-in session: sign its browser out, and close its terminals and connections
    End {
        /// Id of the session
        #[arg(required_unless_present = "all", allow_hyphen_values = true)]
        id: Option<String>,
        /// End all sign-in sessions; API tokens and SSH keys stay valid
        #[arg(long, conflicts_with = "id")]
        all: bool,
        #[command(flatten)]
        owner: Owner,
    },
    /// Remove a passkey, so that it begins no further sessions
    RemovePasskey {
        /// Id of the passkey
        #[arg(allow_hyphen_values = true)]
        id: String,
        #[command(flatten)]
        owner: Owner,
    },
}

/// Runs a subcommand; without one, lists the caller's own credentials.
pub(crate) async fn run(context: &Context, sessions: Sessions) -> Result<(), Failure> {
    match sessions.command {
        None => list(context, &Owner::default()).await,
        Some(Command::Ls { owner }) => list(context, &owner).await,
        Some(Command::RemovePasskey { id, owner }) => {
            let target = owner.one(routes::REMOVE_MY_PASSKEY, routes::REMOVE_USER_PASSKEY, &id);
            context.client()?.delete(&target).await?;
            let result = json!({ "passkey": id, "state": "gone" });
            context.output.show(&result, |_| format!("Removed passkey {}\n", clean(&id)))
        }
        Some(Command::End { id: Some(id), owner, .. }) => {
            let target = owner.one(routes::END_MY_SESSION, routes::END_USER_SESSION, &id);
            context.client()?.delete(&target).await?;
            let result = json!({ "session": id, "state": "gone" });
            context.output.show(&result, |_| format!("Ended session {}\n", clean(&id)))
        }
        Some(Command::End { id: None, owner, .. }) => {
            let target = owner.all(routes::SIGN_OUT_EVERYWHERE, routes::SIGN_OUT_USER);
            context.client()?.execute(&target, EMPTY).await?;
            let result = json!({ "sessions": [] });
            context.output.show(&result, |_| "Ended all sign-in sessions\n".to_owned())
        }
    }
}

async fn list(context: &Context, owner: &Owner) -> Result<(), Failure> {
    let response: ApiResponse<Credentials> = context.client()?.get(&owner.credentials()).await?;
    context.output.show(&response.raw, |colour| {
        let (credentials, now) = (response.value, response.now);
        let Credentials { sessions, tokens, keys, passkeys, second_factor } = credentials;
        let section = |title: &str, is_empty: bool, table: String| match is_empty {
            true => format!("{title}: none\n"),
            false => format!("{title}:\n{table}"),
        };
        [
            section("Sign-in sessions", sessions.is_empty(), session_table(sessions, now, colour)),
            section("API tokens", tokens.is_empty(), token_table(tokens, now, colour)),
            section("SSH keys", keys.is_empty(), key_table(keys, now, colour)),
            section("Passkeys", passkeys.is_empty(), passkey_table(passkeys, now, colour)),
            format!("Second factor: {}\n", describe(&second_factor)),
        ]
        .join("\n")
    })
}

fn describe(second_factor: &SecondFactor) -> String {
    let SecondFactor { enabled, required, recovery_codes, accepted_twice } = second_factor;
    let state = match (enabled, required) {
        (true, _) => format!("authenticator app, and {recovery_codes} unused recovery codes"),
        (false, true) => {
            "none, so some roles do not count; set it up on your account page".to_owned()
        }
        (false, false) => "none".to_owned(),
    };
    match accepted_twice {
        Some(time) => {
            format!("{state}\nWarning: two servers accepted the same code at {}", clean(time))
        }
        None => state,
    }
}

fn passkey_table(passkeys: Vec<Passkey>, now: Option<i64>, colour: bool) -> String {
    let rows = passkeys.into_iter().map(|passkey| {
        [
            passkey.label.into(),
            passkey.scopes.join(", ").into(),
            age(&passkey.created, now).into(),
            expiry_or_never(passkey.expires.as_deref(), now).into(),
            passkey.id.into(),
        ]
    });
    table(["NAME", "SCOPES", "AGE", "EXPIRES", "ID"], rows.collect(), colour)
}

fn session_table(sessions: Vec<Session>, now: Option<i64>, colour: bool) -> String {
    let rows = sessions.into_iter().map(|session| {
        [
            session.id.into(),
            session.method.into(),
            session.address.into(),
            age(&session.started, now).into(),
            expiry(&session.expires, now).into(),
            session.browser.into(),
        ]
    });
    table(["ID", "METHOD", "ADDRESS", "AGE", "EXPIRES", "BROWSER"], rows.collect(), colour)
}
