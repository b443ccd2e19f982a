//! `knot provider`: manages identity providers, which sign users in or manage their accounts.

use clap::{Args, Subcommand};
use serde_json::json;

use super::client::{ApiResponse, Body, EMPTY};
use super::context::Context;
use super::failure::Failure;
use super::input::read_line;
use super::text::{clean, table};
use knot_api::{
    AddProvider, AddProviderUser, AddScimToken, AddedScimToken, ChangeProvider, EditProvider,
    LinkProviderUser, Provider, Providers, User, routes,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Add a provider; it signs users in with OpenID Connect if you name its issuer
    Add {
        /// Name of the provider: users see it when they sign in
        name: String,
        /// URL of the issuer
        #[arg(long, value_name = "URL", requires = "client_id")]
        issuer: Option<String>,
        /// Id under which the provider knows this cluster
        #[arg(long, value_name = "ID", requires = "issuer")]
        client_id: Option<String>,
        #[command(flatten)]
        settings: Settings,
    },
    /// List providers, with the addresses to register there
    #[command(visible_alias = "list")]
    Ls,
    /// Change a provider; what you leave out stays as it is
    Set {
        /// Name of the provider
        name: String,
        /// New URL of the issuer; users must have the same ids there
        #[arg(long, value_name = "URL")]
        issuer: Option<String>,
        /// New id under which the provider knows this cluster
        #[arg(long, value_name = "ID")]
        client_id: Option<String>,
        #[command(flatten)]
        settings: Settings,
    },
    /// Delete a provider; its users keep their accounts, but can no longer sign in there
    #[command(visible_alias = "rm")]
    Delete {
        /// Name of the provider
        name: String,
    },
    /// Create the account of a provider's user, if a first sign-in does not create accounts
    AddUser {
        /// Name of the provider
        name: String,
        /// Id of the user at the provider
        id: String,
        /// Name of the user here
        user: String,
    },
    /// Let the provider sign in and manage an existing account
    LinkUser {
        /// Name of the provider
        name: String,
        /// Id of the user at the provider
        id: String,
        /// Name or id of the user here
        user: String,
        /// Name of the user at the provider, by which SCIM looks for the account
        #[arg(long, value_name = "NAME")]
        user_name: Option<String>,
    },
    /// Take an account from the provider, and from its groups
    UnlinkUser {
        /// Name of the provider
        name: String,
        /// Name or id of the user here
        user: String,
    },
    /// Create a token with which the provider manages accounts (SCIM), and print it
    AddToken {
        /// Name of the provider
        name: String,
        /// Label that distinguishes the token from others
        label: String,
    },
    /// Delete a token of the provider
    DeleteToken {
        /// Name of the provider
        name: String,
        /// Label of the token
        label: String,
    },
}

/// The options that `add` and `set` share.
#[derive(Debug, Args)]
pub(crate) struct Settings {
    /// Read the secret that belongs to the client id from stdin
    #[arg(long)]
    client_secret_stdin: bool,
    /// Claim with the id of a user; it must equal the externalId of SCIM [default: sub]
    #[arg(long, value_name = "CLAIM")]
    id_claim: Option<String>,
    /// Claim with the user's groups; empty if sign-ins do not change groups
    #[arg(long, value_name = "CLAIM")]
    groups_claim: Option<String>,
    /// Further audience that ID tokens may name (repeatable); replaces the list, and '' empties it
    #[arg(long = "audience", value_name = "ID")]
    audiences: Vec<String>,
    /// Whether a first sign-in creates an account [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    #[arg(value_parser = knot_input::keyword::boolean)]
    new_users: Option<bool>,
    /// Whether the provider's sign-ins count as ones with a second factor [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    #[arg(value_parser = knot_input::keyword::boolean)]
    second_factor: Option<bool>,
    /// Role that users get with their account (repeatable) [default: user]
    #[arg(long = "role", value_name = "ROLE")]
    roles: Vec<String>,
}

impl Settings {
    fn read(self) -> Result<EditProvider, Failure> {
        let secret = self.client_secret_stdin.then(|| read_line("secret")).transpose()?;
        Ok(EditProvider {
            client_secret: secret,
            id_claim: self.id_claim,
            groups_claim: self.groups_claim,
            audiences: (!self.audiences.is_empty())
                .then(|| self.audiences.into_iter().filter(|id| !id.is_empty()).collect()),
            new_users: self.new_users,
            second_factor: self.second_factor,
            roles: (!self.roles.is_empty()).then_some(self.roles),
            ..EditProvider::default()
        })
    }
}

/// Runs a subcommand.
pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    let client = context.client()?;
    match command {
        Command::Add { name, issuer, client_id, settings } => {
            let (issuer, client_id) = (issuer.unwrap_or_default(), client_id.unwrap_or_default());
            let request = AddProvider { name, issuer, client_id, settings: settings.read()? };
            let response: ApiResponse<Provider> =
                client.send(&routes::ADD_PROVIDER.at([]), Body::Json(&request)).await?;
            let Provider { name, redirect_uris, .. } = &response.value;
            context.output.show(&response.raw, |_| {
                let mut text = clean(&format!("Added provider {name}")) + "\n";
                if !redirect_uris.is_empty() {
                    text.push_str("Register these addresses there, to which it returns users:\n");
                }
                redirect_uris.iter().for_each(|uri| text.push_str(&format!("  {}\n", clean(uri))));
                text
            })
        }
        Command::Ls => list(context).await,
        Command::Set { name, issuer, client_id, settings } => {
            let settings = settings.read()?;
            let request =
                ChangeProvider { issuer, client_id, settings, ..ChangeProvider::default() };
            set(context, &name, request).await
        }
        Command::Delete { name } => {
            client.delete(&routes::DELETE_PROVIDER.at([&name])).await?;
            let result = json!({ "name": name, "state": "gone" });
            context.output.show(&result, |_| format!("Deleted provider {}\n", clean(&name)))
        }
        Command::AddUser { name, id, user } => {
            let request = AddProviderUser { external_id: id, name: user };
            let target = routes::CREATE_PROVIDER_USER.at([&name]);
            let response: ApiResponse<User> = client.send(&target, Body::Json(&request)).await?;
            context.output.show(&response.raw, |_| {
                clean(&format!("Created user {}, who signs in at {name}", response.value.name))
                    + "\n"
            })
        }
        Command::LinkUser { name, id, user, user_name } => {
            let request = LinkProviderUser { external_id: id, external_name: user_name };
            let target = routes::LINK_USER.at([&name, &user]);
            let response: ApiResponse<User> = client.send(&target, Body::Json(&request)).await?;
            context
                .output
                .show(&response.raw, |_| clean(&format!("Linked {user} to {name}")) + "\n")
        }
        Command::UnlinkUser { name, user } => {
            let target = routes::UNLINK_USER.at([&name, &user]);
            let response: ApiResponse<User> = client.send(&target, EMPTY).await?;
            context
                .output
                .show(&response.raw, |_| clean(&format!("Unlinked {user} from {name}")) + "\n")
        }
        Command::AddToken { name, label } => {
            let target = routes::CREATE_SCIM_TOKEN.at([&name]);
            let response: ApiResponse<AddedScimToken> =
                client.send(&target, Body::Json(&AddScimToken { label })).await?;
            let AddedScimToken { secret, scim_url } = &response.value;
            context.output.show(&response.raw, |_| format!("{}\n", clean(secret)))?;
            if context.shows_progress() {
                let url = clean(scim_url);
                eprintln!("knot: the token is not shown again; enter it at the provider for {url}");
            }
            Ok(())
        }
        Command::DeleteToken { name, label } => {
            client.delete(&routes::DELETE_SCIM_TOKEN.at([&name, &label])).await?;
            let result = json!({ "label": label, "state": "gone" });
            context.output.show(&result, |_| format!("Deleted token {}\n", clean(&label)))
        }
    }
}

async fn set(context: &Context, name: &str, request: ChangeProvider) -> Result<(), Failure> {
    let response: ApiResponse<Provider> =
        context.client()?.send(&routes::CHANGE_PROVIDER.at([name]), Body::Json(&request)).await?;
    context.output.show(&response.raw, |_| format!("Changed provider {}\n", clean(name)))
}

async fn list(context: &Context) -> Result<(), Failure> {
    let response: ApiResponse<Providers> =
        context.client()?.get(&routes::LIST_PROVIDERS.at([])).await?;
    context.output.show(&response.raw, |colour| {
        if response.value.providers.is_empty() {
            return "There are no identity providers; add one with `knot provider add NAME --issuer \
                    URL --client-id ID`\n"
                .to_owned();
        }
        let yes = |set: bool| if set { "yes" } else { "no" };
        let rows = response.value.providers.into_iter().map(|provider| {
            [
                provider.name.into(),
                provider.issuer.into(),
                yes(provider.new_users).into(),
                yes(provider.second_factor).into(),
                provider.roles.join(", ").into(),
                provider.scim_tokens.join(", ").into(),
                provider.redirect_uris.join(" ").into(),
            ]
        });
        let heading =
            ["NAME", "ISSUER", "NEW USERS", "SECOND FACTOR", "ROLES", "TOKENS", "RETURNS TO"];
        table(heading, rows.collect(), colour)
    })
}
