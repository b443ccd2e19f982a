//! `knot key`: manages the SSH keys that you sign in with.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use serde::Serialize;
use serde_json::json;

use super::client::{ApiResponse, Body};
use super::context::Context;
use super::credentials::{Owner, expiry_or_never};
use super::failure::Failure;
use super::input;
use super::roles::PERMISSIONS;
use super::text::{clean, table};
use knot_api::routes::{self, Target};
use knot_api::{AddKey, KeyRestriction, SshKey, SshKeys};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Add the public keys in a file, or replace their label, scopes and expiry
    #[command(after_help = PERMISSIONS)]
    Add {
        /// File of the key, such as ~/.ssh/id_ed25519.pub; - reads stdin
        file: PathBuf,
        /// Permission for which the key can be used (repeatable) [default: all]
        #[arg(long = "scope", value_name = "PERMISSION")]
        scopes: Option<Vec<String>>,
        /// Number of days until the key expires, at most 3650 [default: never]
        #[arg(long, value_name = "N", value_parser = input::parse_days)]
        days: Option<u32>,
        /// Expiry of the key, such as 2027-03-31T18:00Z
        #[arg(long, value_name = "TIME", conflicts_with = "days")]
        expires: Option<String>,
    },
    /// List your keys
    #[command(visible_alias = "list")]
    Ls,
    /// Remove a key, and close the connections that use it
    #[command(visible_aliases = ["delete", "rm"])]
    Remove {
        /// Fingerprint or label of the key
        key: String,
        #[command(flatten)]
        owner: Owner,
    },
}

/// Runs a subcommand.
pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::Add { file, scopes, days, expires } => {
            let restriction = KeyRestriction { scopes, days, expires };
            let request =
                |key| AddKey { key, restriction: restriction.clone(), ends_with_token: false };
            add_all(context, &file, &routes::ADD_KEY.at([]), "key", request).await
        }
        Command::Ls => list(context).await,
        Command::Remove { key, owner } => {
            let target = owner.one(routes::REMOVE_MY_KEY, routes::REMOVE_USER_KEY, &key);
            context.client()?.delete(&target).await?;
            let result = json!({ "key": key, "state": "gone" });
            context.output.show(&result, |_| format!("Removed key {}\n", clean(&key)))
        }
    }
}

async fn list(context: &Context) -> Result<(), Failure> {
    let response: ApiResponse<SshKeys> = context.client()?.get(&routes::LIST_KEYS.at([])).await?;
    context.output.show(&response.raw, |colour| {
        if response.value.keys.is_empty() {
            return "You have no SSH keys; add one with `knot key add ~/.ssh/id_ed25519.pub`\n"
                .to_owned();
        }
        key_table(response.value.keys, response.now, colour)
    })
}

/// Formats SSH keys as a table. `now` is the server's time.
pub(crate) fn key_table(keys: Vec<SshKey>, now: Option<i64>, colour: bool) -> String {
    let rows = keys.into_iter().map(|key| {
        let mut expires = expiry_or_never(key.expires.as_deref(), now);
        if key.token.is_some() && !key.expired {
            let time = key.expires.as_ref().map_or_else(String::new, |_| format!("{expires}, or "));
            expires = format!("{time}with its API token");
        }
        [
            key.label.into(),
            key.kind.into(),
            key.fingerprint.into(),
            key.scopes.join(", ").into(),
            expires.into(),
        ]
    });
    table(["LABEL", "KIND", "FINGERPRINT", "SCOPES", "EXPIRES"], rows.collect(), colour)
}

/// Adds each key in a file, or in stdin if the path is `-`. `what` they are appears in the output.
///
/// It sends only what it has recognised as a public key, so a private key never leaves this machine.
pub(crate) async fn add_all<R: Serialize>(
    context: &Context,
    file: &Path,
    target: &Target,
    what: &str,
    request: impl Fn(String) -> R,
) -> Result<(), Failure> {
    let lines = knot_input::ssh_keys::parse(&input::read(file)?)
        .map_err(|error| Failure::local(format!("cannot use {}: {error}", input::name(file))))?;
    let (client, mut added, mut text) = (context.client()?, Vec::new(), String::new());
    for line in lines {
        let sent = client.send(target, Body::Json(&request(line))).await;
        let response: ApiResponse<SshKey> = sent.inspect_err(|_| eprint!("{text}"))?;
        let SshKey { label, fingerprint, .. } = &response.value;
        text += &format!("Added {what} {} {}\n", clean(label), clean(fingerprint));
        added.push(response.raw);
    }
    match added.as_slice() {
        [one] => context.output.show(one, |_| text),
        all => context.output.show(&json!({ "keys": all }), |_| text),
    }
}
