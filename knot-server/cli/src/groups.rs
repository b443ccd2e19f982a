//! `knot group`: manages groups of users. Templates can be restricted to groups, and groups can have
//! roles.

use clap::Subcommand;
use serde_json::json;

use super::client::{ApiResponse, Body, EMPTY};
use super::context::Context;
use super::failure::Failure;
use super::limits;
use super::text::{clean, table};
use knot_api::{CreateGroup, Group, GroupSource, Groups, routes};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a group
    Create {
        /// Name of the new group
        name: String,
        /// Description of the group
        #[arg(long, value_name = "TEXT", default_value = "")]
        description: String,
        /// Give all members a role (repeatable)
        #[arg(long = "role", value_name = "ROLE")]
        roles: Vec<String>,
        /// Identity provider that manages the members
        #[arg(long, value_name = "PROVIDER", requires = "external_id")]
        provider: Option<String>,
        /// Id of the group at the provider: users whose sign-in names it become members
        #[arg(long, value_name = "ID", requires = "provider")]
        external_id: Option<String>,
    },
    /// List groups
    #[command(visible_alias = "list")]
    Ls,
    /// Delete a group; fails if a template is restricted to it
    #[command(visible_alias = "rm")]
    Delete {
        /// Name of the group
        name: String,
    },
    /// Add a user to a group
    Add {
        /// Name of the group
        name: String,
        /// Name of the user
        user: String,
    },
    /// Remove a user from a group
    Remove {
        /// Name of the group
        name: String,
        /// Name of the user
        user: String,
    },
    /// Give a role to all members of a group
    Grant {
        /// Name of the group
        name: String,
        /// Name of the role
        role: String,
    },
    /// Show or set what the spaces of each member may use together
    #[command(after_help = limits::VALUES)]
    Limit {
        /// Name of the group
        name: String,
        #[command(flatten)]
        changes: limits::Changes,
    },
    /// Take a role from a group; members keep it if they also have it otherwise
    Revoke {
        /// Name of the group
        name: String,
        /// Name of the role
        role: String,
    },
}

/// Runs a subcommand.
pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    let client = context.client()?;
    match command {
        Command::Create { name, description, roles, provider, external_id } => {
            let source = provider.zip(external_id);
            let source =
                source.map(|(provider, external_id)| GroupSource { provider, external_id });
            let request = CreateGroup { name, description, roles, source };
            let response: ApiResponse<Group> =
                client.send(&routes::CREATE_GROUP.at([]), Body::Json(&request)).await?;
            context
                .output
                .show(&response.raw, |_| format!("Created group {}\n", clean(&request.name)))
        }
        Command::Ls => list(context).await,
        Command::Delete { name } => {
            client.delete(&routes::DELETE_GROUP.at([&name])).await?;
            let result = json!({ "name": name, "state": "gone" });
            context.output.show(&result, |_| format!("Deleted group {}\n", clean(&name)))
        }
        Command::Add { name, user } => {
            let group: ApiResponse<Group> =
                client.send(&routes::ADD_MEMBER.at([&name, &user]), EMPTY).await?;
            show_names(context, &group, "Members", &group.value.members)
        }
        Command::Remove { name, user } => {
            let group: ApiResponse<Group> =
                client.send(&routes::REMOVE_MEMBER.at([&name, &user]), EMPTY).await?;
            show_names(context, &group, "Members", &group.value.members)
        }
        Command::Grant { name, role } => {
            let group: ApiResponse<Group> =
                client.send(&routes::GIVE_ROLE.at([&name, &role]), EMPTY).await?;
            show_names(context, &group, "Roles", &group.value.roles)
        }
        Command::Limit { name, changes } => limits::of_group(context, &name, changes).await,
        Command::Revoke { name, role } => {
            let group: ApiResponse<Group> =
                client.send(&routes::TAKE_ROLE.at([&name, &role]), EMPTY).await?;
            show_names(context, &group, "Roles", &group.value.roles)
        }
    }
}

/// Prints the members or roles of a group.
fn show_names(
    context: &Context,
    group: &ApiResponse<Group>,
    title: &str,
    names: &[String],
) -> Result<(), Failure> {
    context.output.show(&group.raw, |_| {
        let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        clean(&format!("{title} of {}: {names}", group.value.name)) + "\n"
    })
}

async fn list(context: &Context) -> Result<(), Failure> {
    let response: ApiResponse<Groups> = context.client()?.get(&routes::LIST_GROUPS.at([])).await?;
    context.output.show(&response.raw, |colour| {
        if response.value.groups.is_empty() {
            return "There are no groups that you can see\n".to_owned();
        }
        let rows = response.value.groups.into_iter().map(|group| {
            [
                group.name.into(),
                group.members.join(", ").into(),
                group.roles.join(", ").into(),
                group.description.into(),
            ]
        });
        table(["NAME", "MEMBERS", "ROLES", "DESCRIPTION"], rows.collect(), colour)
    })
}
