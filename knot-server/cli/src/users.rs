//! `knot user`: manages user accounts.

use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::{Value, json};
use uuid::Uuid;

use super::client::{ApiResponse, Body, Client, EMPTY};
use super::context::Context;
use super::credentials::expiry;
use super::failure::Failure;
use super::limits;
use super::text::{Cell, Colour, clean, details, table};
use knot_api::routes::{self, Target};
use knot_api::{CreateUser, DisableUser, EditUser, PasswordLink, ResetUser, User, Users};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List users
    #[command(visible_alias = "list")]
    Ls,
    /// Create a user, and print a link on which the user chooses a password
    Create {
        /// Name of the new user: letters, digits, dots, dashes and underscores
        name: String,
        /// Give the user a role (repeatable) [default: user]
        #[arg(long = "role", value_name = "ROLE")]
        roles: Vec<String>,
        /// Add the user to a group (repeatable)
        #[arg(long = "group", value_name = "GROUP")]
        groups: Vec<String>,
    },
    /// Show a user
    Show {
        /// Name or id of the user
        name: String,
    },
    /// Change a user's name or roles
    Edit {
        /// Name or id of the user
        name: String,
        #[command(flatten)]
        changes: Changes,
    },
    /// Show or set what a user's spaces may use together
    #[command(after_help = limits::VALUES)]
    Limit {
        /// Name or id of the user
        name: String,
        #[command(flatten)]
        changes: limits::Changes,
    },
    /// End all access of a user and stop the user's spaces, until you enable the user again
    Disable {
        /// Name or id of the user
        name: String,
        /// Reason, for other admins
        #[arg(long, value_name = "TEXT", default_value = "")]
        reason: String,
    },
    /// Give a disabled user access again; sessions stay ended, and spaces stay stopped
    Enable {
        /// Name or id of the user
        name: String,
    },
    /// Void a user's credentials, secrets and shares, and print a link on which the user chooses a new password
    ///
    /// It ends the password, sessions, API tokens, SSH keys, second factor, passkeys, secrets and dotfiles. The user's
    /// spaces lose their shares, offers, shared ports, consents and secret parameters. You cannot undo this.
    Reset {
        /// Name or id of the user
        name: String,
        /// Keep the user's SSH keys valid
        #[arg(long)]
        keep_keys: bool,
        /// Let the user keep the second factor
        #[arg(long)]
        keep_second_factor: bool,
    },
    /// End all sign-in sessions of a user; API tokens and SSH keys stay valid
    SignOut {
        /// Name or id of the user
        name: String,
    },
    /// Delete a user; if the user owns spaces or volumes, name their new owner
    #[command(visible_alias = "rm")]
    Delete {
        /// Name or id of the user
        name: String,
        /// Give the user's spaces and volumes to this user
        #[arg(long, value_name = "USER")]
        spaces_to: Option<String>,
    },
    /// Erase a deleted user's account, secrets and tokens from all servers; you cannot undo this
    Erase {
        /// Name or id of the deleted user
        name: String,
    },
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(crate) struct Changes {
    /// New name
    #[arg(long = "name", value_name = "NAME")]
    new_name: Option<String>,
    /// Roles of the user; replaces the current list (repeatable)
    #[arg(long = "role", value_name = "ROLE")]
    roles: Vec<String>,
    /// Remove all roles, except those that the user's groups have
    #[arg(long, conflicts_with = "roles")]
    no_roles: bool,
}

/// Runs a subcommand.
pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    let client = context.client()?;
    match command {
        Command::Ls => list(context, &client).await,
        Command::Create { name, roles, groups } => {
            let roles = Some(roles).filter(|roles| !roles.is_empty());
            let request = CreateUser { name, roles, groups };
            let done = format!("Created {}", clean(&request.name));
            print_link(context, &client, &routes::CREATE_USER.at([]), &request, &done).await
        }
        Command::Show { name } => show(context, &client, &name).await,
        Command::Edit { name, changes } => {
            let Changes { new_name, roles, no_roles } = changes;
            let roles = Some(roles).filter(|roles| no_roles || !roles.is_empty());
            let request = EditUser { name: new_name, roles, roles_before: None };
            let target = routes::CHANGE_USER.at([&name]);
            let user: ApiResponse<User> = client.send(&target, Body::Json(&request)).await?;
            context.output.show(&user.raw, |_| format!("Changed {}\n", clean(&user.value.name)))
        }
        Command::Limit { name, changes } => limits::of_user(context, &name, changes).await,
        Command::Disable { name, reason } => {
            let request = DisableUser { reason };
            let user: ApiResponse<User> =
                client.send(&routes::DISABLE_USER.at([&name]), Body::Json(&request)).await?;
            context.output.show(&user.raw, |_| {
                let name = clean(&user.value.name);
                format!("Disabled {name}; each server ends all access, and stops the user's spaces, as soon as it learns of it\n")
            })
        }
        Command::Enable { name } => {
            let user: ApiResponse<User> =
                client.send(&routes::ENABLE_USER.at([&name]), EMPTY).await?;
            context.output.show(&user.raw, |_| format!("Enabled {}\n", clean(&user.value.name)))
        }
        Command::Reset { name, keep_keys, keep_second_factor } => {
            let void = match (keep_keys, keep_second_factor) {
                (true, true) => "password, sessions and API tokens",
                (true, false) => "password, second factor, passkeys, sessions and API tokens",
                (false, true) => "password, sessions, API tokens and SSH keys",
                (false, false) => {
                    "password, second factor, passkeys, sessions, API tokens and SSH keys"
                }
            };
            let done = format!(
                "{}'s {void} are no longer valid, nor are the user's secrets, dotfiles, shares, offers, shared ports, consents and secret parameters",
                clean(&name)
            );
            let target = routes::RESET_USER.at([&name]);
            let request = ResetUser { keep_keys, keep_second_factor };
            print_link(context, &client, &target, &request, &done).await
        }
        Command::SignOut { name } => {
            let user: ApiResponse<User> =
                client.send(&routes::SIGN_OUT_USER.at([&name]), EMPTY).await?;
            context.output.show(&user.raw, |_| {
                format!("Ended all sign-in sessions of {}\n", clean(&user.value.name))
            })
        }
        Command::Delete { name, spaces_to } => {
            delete(context, &client, &name, spaces_to.as_deref()).await
        }
        Command::Erase { name } => {
            client.execute(&routes::ERASE_USER.at([&name]), EMPTY).await?;
            context.output.show(&json!({ "name": name, "state": "erased" }), |_| {
                format!(
                    "Erased {}. Backups and the activity log keep what they have.\n",
                    clean(&name)
                )
            })
        }
    }
}

/// Sends a request that returns a password link, and prints the link below `done`.
///
/// Its idempotency key lets the client repeat the request through another server.
async fn print_link(
    context: &Context,
    client: &Client,
    target: &Target,
    request: &impl Serialize,
    done: &str,
) -> Result<(), Failure> {
    let key = Uuid::new_v4().to_string();
    let response: ApiResponse<PasswordLink> = client.create_once(target, request, &key).await?;
    context.output.show(&response.raw, |_| {
        let PasswordLink { user, url, expires } = &response.value;
        let (name, url) = (clean(&user.name), clean(url));
        let expires = clean(&expiry(expires, response.now));
        let warning = user.provider.as_deref().map(clean).map(|provider| {
            format!("A password lets {name} sign in without {provider}. To prevent that, discard the link.\n")
        });
        let warning = warning.unwrap_or_default();
        format!(
            "{done}\n{warning}Send {name} this link to choose a password. It works once, and expires \
             {expires}:\n{url}\n"
        )
    })
}

async fn delete(
    context: &Context,
    client: &Client,
    name: &str,
    spaces_to: Option<&str>,
) -> Result<(), Failure> {
    let target = routes::DELETE_USER.at([name]);
    let mut confined = Vec::new();
    let deleted = match spaces_to {
        Some(user) => {
            confined = confined_spaces(client, name).await;
            let query = [("spaces_to", user)];
            client.query::<Value>(&target, &query).await.map(drop)
        }
        None => client.delete(&target).await,
    };
    deleted.map_err(|failure| failure.with_hint("user_in_use", "add --spaces-to USER"))?;
    for space in confined.iter().map(|space| clean(space)) {
        eprintln!(
            "knot: the token's commands in {space} end, and its journal is withheld from the new owner; \
             the space stays confined until `knot space take-over {space}`"
        );
    }
    let result = json!({ "name": name, "state": "gone", "spaces_to": spaces_to });
    context.output.show(&result, |_| {
        let name = clean(name);
        match spaces_to {
            Some(user) => format!("Deleted {name}; {} owns the spaces now\n", clean(user)),
            None => format!("Deleted {name}\n"),
        }
    })
}

/// Returns the names of a user's confined spaces, as far as the caller may see them.
async fn confined_spaces(client: &Client, user: &str) -> Vec<String> {
    let all = client.get::<knot_api::Spaces>(&routes::LIST_SPACES.at([])).await;
    let all = all.into_iter().flat_map(|all| all.value.spaces);
    all.filter(|space| space.confined_to.is_some())
        .filter(|space| space.owner.eq_ignore_ascii_case(user) || space.owner_id == user)
        .map(|space| space.name)
        .collect()
}

async fn list(context: &Context, client: &Client) -> Result<(), Failure> {
    let response: ApiResponse<Users> = client.get(&routes::LIST_USERS.at([])).await?;
    context.output.show(&response.raw, |colour| {
        let rows = response.value.users.into_iter().map(|user| {
            let state = state(&user);
            [
                user.name.into(),
                state,
                user.roles.join(", ").into(),
                user.groups.join(", ").into(),
                user.id.into(),
            ]
        });
        table(["NAME", "STATE", "ROLES", "GROUPS", "ID"], rows.collect(), colour)
    })
}

async fn show(context: &Context, client: &Client, name: &str) -> Result<(), Failure> {
    let response: ApiResponse<User> = client.get(&routes::GET_USER.at([name])).await?;
    context.output.show(&response.raw, |colour| {
        let user = response.value;
        let state = state(&user);
        let pairs: Vec<(&str, Cell)> = vec![
            ("Name", user.name.into()),
            ("State", state),
            ("Roles", user.roles.join(", ").into()),
            ("Groups", user.groups.join(", ").into()),
            ("Permissions", user.permissions.join(", ").into()),
            ("Time zone", user.time_zone.into()),
            ("Id", user.id.into()),
        ];
        details(pairs, colour)
    })
}

fn state(user: &User) -> Cell {
    match user.disabled.as_deref() {
        None if user.reset => Cell::coloured("reset", Some(Colour::Busy)),
        None if user.invited => Cell::coloured("invited", Some(Colour::Busy)),
        None => Cell::coloured("active", Some(Colour::Good)),
        Some("") => Cell::coloured("disabled", Some(Colour::Bad)),
        Some(reason) => Cell::coloured(format!("disabled: {reason}"), Some(Colour::Bad)),
    }
}
