//! `knot authority`: manages SSH certificate authorities.

use std::path::PathBuf;

use clap::Subcommand;
use serde_json::json;

use super::client::ApiResponse;
use super::context::Context;
use super::failure::Failure;
use super::keys::{add_all, key_table};
use super::text::clean;
use knot_api::{AddAuthority, SshKeys, routes};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Add an authority: its certificates sign in every user whose name is one of their principals
    Add {
        /// File of the authority's public key; - reads stdin
        file: PathBuf,
    },
    /// List authorities
    #[command(visible_alias = "list")]
    Ls,
    /// Delete an authority, and close the connections that use its certificates
    #[command(visible_aliases = ["remove", "rm"])]
    Delete {
        /// Fingerprint or label of the authority's key
        key: String,
    },
}

/// Runs a subcommand.
pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::Add { file } => {
            add_all(context, &file, &routes::ADD_AUTHORITY.at([]), "authority", |key| {
                AddAuthority { key }
            })
            .await
        }
        Command::Ls => list(context).await,
        Command::Delete { key } => {
            context.client()?.delete(&routes::REMOVE_AUTHORITY.at([&key])).await?;
            let result = json!({ "key": key, "state": "gone" });
            context.output.show(&result, |_| format!("Deleted authority {}\n", clean(&key)))
        }
    }
}

async fn list(context: &Context) -> Result<(), Failure> {
    let response: ApiResponse<SshKeys> =
        context.client()?.get(&routes::LIST_AUTHORITIES.at([])).await?;
    context.output.show(&response.raw, |colour| {
        if response.value.keys.is_empty() {
            return "There are no SSH certificate authorities; add one with `knot authority add \
                    ca.pub`\n"
                .to_owned();
        }
        key_table(response.value.keys, response.now, colour)
    })
}
