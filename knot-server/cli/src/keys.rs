//! `knot key`: manages the SSH keys that you sign in with.

use std::{
    io::Read,
    path::{Path, PathBuf},
};

use clap::Subcommand;
use reqwest::Method;
use serde_json::json;

use super::client::{ApiResponse, Body};
use super::context::Context;
use super::credentials::{Owner, expiry_or_never};
use super::failure::Failure;
use super::roles::PERMISSIONS;
use super::text::{clean, table};
use knot_api::{AddKey, KeyRestriction, SshKey, SshKeys};

/// Maximum length of a key file, in bytes.
const MAX_FILE_LEN: u64 = 64 * 1024;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Add a public key, or replace its label, scopes and expiry
    #[command(after_help = PERMISSIONS)]
    Add {
        /// File of the key, such as ~/.ssh/id_ed25519.pub; - reads stdin
        file: PathBuf,
        /// Permission for which the key can be used (repeatable) [default: all]
        #[arg(long = "scope", value_name = "PERMISSION")]
        scopes: Option<Vec<String>>,
        /// Number of days until the key expires, at most 3650 [default: never]
        #[arg(long, value_name = "N")]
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
            let request = AddKey { key: read_public_key(&file)?, restriction };
            let client = context.client()?;
            let response: ApiResponse<SshKey> =
                client.send(Method::POST, &["me", "keys"], Body::Json(&request)).await?;
            context.output.show(&response.raw, |_| {
                let key = &response.value;
                format!("Added key {} {}\n", clean(&key.label), clean(&key.fingerprint))
            })
        }
        Command::Ls => list(context).await,
        Command::Remove { key, owner } => {
            context.client()?.delete(&owner.path(&["keys", &key])).await?;
            let result = json!({ "key": key, "state": "gone" });
            context.output.show(&result, |_| format!("Removed key {}\n", clean(&key)))
        }
    }
}

async fn list(context: &Context) -> Result<(), Failure> {
    let response: ApiResponse<SshKeys> = context.client()?.get(&["me", "keys"]).await?;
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
        [
            key.label.into(),
            key.kind.into(),
            key.fingerprint.into(),
            key.scopes.join(", ").into(),
            expiry_or_never(key.expires.as_deref(), now).into(),
        ]
    });
    table(["LABEL", "KIND", "FINGERPRINT", "SCOPES", "EXPIRES"], rows.collect(), colour)
}

/// Reads a public key file, or stdin if the path is `-`. Refuses private keys.
pub(crate) fn read_public_key(file: &Path) -> Result<String, Failure> {
    let mut text = String::new();
    let result = if file.as_os_str() == "-" {
        std::io::stdin().lock().take(MAX_FILE_LEN).read_to_string(&mut text)
    } else {
        std::fs::File::open(file).and_then(|file| file.take(MAX_FILE_LEN).read_to_string(&mut text))
    };
    result.map_err(|error| {
        let reason = super::client::cause(&error);
        Failure::local(format!("cannot read {}: {reason}", file.display()))
    })?;
    // Check here, so that a private key never leaves this machine.
    if text.contains("PRIVATE KEY") {
        return Err(Failure::local(format!(
            "{} is a private key and must not leave this machine: add the public key, in the file that ends in .pub",
            file.display()
        )));
    }
    Ok(text)
}
