//! `knot role`: manages roles, which grant permissions to users and groups.

use clap::Subcommand;
use serde_json::json;

use super::client::{ApiResponse, Body};
use super::context::Context;
use super::failure::Failure;
use super::text::{clean, table};
use knot_api::{RequireSecondFactor, Role, Roles, SetRole, routes};

/// Help text that explains all permissions.
pub(crate) const PERMISSIONS: &str = "\
Permissions:
  own-spaces     Create spaces, and use those that others share
  see-spaces     See the spaces of all users, with their logs and usage
  run-spaces     Start and stop the spaces of all users
  change-spaces  Change, move and delete the spaces of all users
  enter-spaces   Open terminals, files and ports in the spaces of all users
  templates      See and change all templates
  variables      See and change variables
  servers        Invite and remove servers
  backups        Schedule backups and drills
  host-policy    Change what templates may ask of the host
  users          Manage users, groups and roles
  activity       Read the activity log
  account        Change your own password, keys, tokens and settings; every user has it

  run-spaces, change-spaces and enter-spaces have no effect without see-spaces.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List roles
    #[command(visible_alias = "list")]
    Ls,
    /// Create a role, or replace its permissions
    #[command(after_help = PERMISSIONS)]
    Set {
        /// Name of the role
        name: String,
        /// Permission that the role grants (repeatable)
        #[arg(long = "permission", value_name = "PERMISSION", required = true)]
        permissions: Vec<String>,
        /// Description of the role
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
    },
    /// Make a role count only for users who have signed in with a second factor; also works for
    /// built-in roles
    RequireSecondFactor {
        /// Name of the role
        name: String,
        /// Stop requiring it
        #[arg(long)]
        off: bool,
    },
    /// Delete a role: its users and groups lose what it grants
    #[command(visible_alias = "rm")]
    Delete {
        /// Name of the role
        name: String,
    },
}

/// Runs a subcommand.
pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::Ls => list(context).await,
        Command::Set { name, permissions, description } => {
            let request = SetRole {
                description,
                permissions: Some(permissions),
                permissions_before: None,
                exists: None,
            };
            let target = routes::SET_ROLE.at([&name]);
            let response: ApiResponse<Role> =
                context.client()?.send(&target, Body::Json(&request)).await?;
            context.output.show(&response.raw, |_| {
                let Role { name, permissions, .. } = &response.value;
                clean(&format!("{name} grants {}", permissions.join(", "))) + "\n"
            })
        }
        Command::RequireSecondFactor { name, off } => {
            let request = RequireSecondFactor { required: !off };
            let target = routes::REQUIRE_SECOND_FACTOR.at([&name]);
            let response: ApiResponse<Role> =
                context.client()?.send(&target, Body::Json(&request)).await?;
            context.output.show(&response.raw, |_| {
                let effect = if off { "no longer requires" } else { "now requires" };
                format!("{} {effect} a second factor\n", clean(&response.value.name))
            })
        }
        Command::Delete { name } => {
            context.client()?.delete(&routes::DELETE_ROLE.at([&name])).await?;
            let result = json!({ "name": name, "state": "gone" });
            context.output.show(&result, |_| format!("Deleted role {}\n", clean(&name)))
        }
    }
}

async fn list(context: &Context) -> Result<(), Failure> {
    let response: ApiResponse<Roles> = context.client()?.get(&routes::LIST_ROLES.at([])).await?;
    context.output.show(&response.raw, |colour| {
        let rows = response.value.roles.into_iter().map(|role| {
            let kind = if role.built_in { "built-in" } else { "custom" };
            let second_factor = if role.second_factor { "required" } else { "" };
            [
                role.name.into(),
                kind.into(),
                second_factor.into(),
                role.description.into(),
                role.permissions.join(", ").into(),
            ]
        });
        let heading = ["NAME", "KIND", "SECOND FACTOR", "DESCRIPTION", "PERMISSIONS"];
        table(heading, rows.collect(), colour)
    })
}
