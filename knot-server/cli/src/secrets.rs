//! `knot secret`, `knot git` and `knot space consent`: what spaces get from their owners.

use std::io::{self, IsTerminal as _};

use clap::{Args, Subcommand};
use serde_json::json;

use super::client::{ApiResponse, Body, Client, EMPTY};
use super::context::Context;
use super::failure::Failure;
use super::text::{clean, details, table};
use super::{input, prompt};
use knot_api::routes::{self, Entry, Target};
use knot_api::{
    AddSecret, ConsentState, EditMe, EditSecret, Secret, SecretKind, Secrets, Space, SpaceConsent,
    User,
};

const SCOPE_HELP: &str = "Spaces that get the secret: a prefix of repositories such as \
                          git.example/team, template:NAME, or * for all (repeatable)";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Add a secret; its value is read from stdin, and the public half of an SSH key is printed
    Add {
        /// Name of the secret; for a registry login, the registry's host
        name: String,
        /// Use of the secret: token, ssh-key, variable or registry
        #[arg(long)]
        kind: SecretKind,
        #[arg(long, required = true, help = SCOPE_HELP)]
        scope: Vec<String>,
        /// User name that goes with a token or a registry login
        #[arg(long)]
        user: Option<String>,
        #[command(flatten)]
        holder: Holder,
    },
    /// Replace the value, the scope or the user name of a secret
    #[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
    Edit {
        /// Name or id of the secret
        name: String,
        /// Read a new value from stdin
        #[arg(long, group = "change")]
        value: bool,
        #[arg(long, group = "change", help = SCOPE_HELP)]
        scope: Option<Vec<String>>,
        /// User name that goes with a token or a registry login
        #[arg(long, group = "change")]
        user: Option<String>,
        #[command(flatten)]
        holder: Holder,
    },
    /// List secrets, without their values
    #[command(visible_alias = "list")]
    Ls {
        #[command(flatten)]
        holder: Holder,
    },
    /// Delete a secret
    #[command(visible_alias = "rm")]
    Delete {
        /// Name or id of the secret
        name: String,
        #[command(flatten)]
        holder: Holder,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Holder {
    /// Use the deploy keys of a template, which all its users get [default: your own secrets]
    #[arg(long)]
    template: Option<String>,
}

impl Holder {
    /// Returns the route for the caller's secrets, or for those of the template.
    fn all(&self, own: Entry<0>, of_template: Entry<1>) -> Target {
        self.template.as_deref().map_or_else(|| own.at([]), |name| of_template.at([name]))
    }

    /// Like [`Self::all`], for one secret.
    fn one(&self, own: Entry<1>, of_template: Entry<2>, secret: &str) -> Target {
        self.template
            .as_deref()
            .map_or_else(|| own.at([secret]), |name| of_template.at([name, secret]))
    }
}

/// Runs a subcommand of `knot secret`.
pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    let client = context.client()?;
    match command {
        Command::Add { name, kind, scope, user, holder } => {
            let value = if kind == SecretKind::SshKey { None } else { Some(read_value().await?) };
            let request = AddSecret { name, kind, user, value, scope };
            let target = holder.all(routes::ADD_SECRET, routes::ADD_DEPLOY_KEY);
            let response: ApiResponse<Secret> = client.send(&target, Body::Json(&request)).await?;
            response.value.effects.iter().for_each(|line| eprintln!("knot: {}", clean(line)));
            let Some(key) = &response.value.public_key else {
                return context.output.show(&response.raw, |_| summary("Added", &response.value));
            };
            context.output.show(&response.raw, |_| format!("{}\n", clean(key)))?;
            if context.shows_progress() {
                eprintln!("knot: add this public key at your git host");
            }
            Ok(())
        }
        Command::Edit { name, value, scope, user, holder } => {
            let value = if value { Some(read_value().await?) } else { None };
            let request = EditSecret { user, value, scope, scope_before: None };
            let target = holder.one(routes::CHANGE_SECRET, routes::CHANGE_DEPLOY_KEY, &name);
            let response: ApiResponse<Secret> = client.send(&target, Body::Json(&request)).await?;
            context.output.show(&response.raw, |_| summary("Changed", &response.value))
        }
        Command::Ls { holder } => {
            let response: ApiResponse<Secrets> =
                client.get(&holder.all(routes::LIST_SECRETS, routes::LIST_DEPLOY_KEYS)).await?;
            context.output.show(&response.raw, |colour| list(response.value.secrets, colour))
        }
        Command::Delete { name, holder } => {
            client
                .delete(&holder.one(routes::DELETE_SECRET, routes::DELETE_DEPLOY_KEY, &name))
                .await?;
            let result = json!({ "secret": name, "state": "gone" });
            context.output.show(&result, |_| format!("Deleted secret {}\n", clean(&name)))
        }
    }
}

/// Reads a value from stdin, without echo if that is a terminal.
async fn read_value() -> Result<String, Failure> {
    match io::stdin().is_terminal() {
        true => prompt::secret("Value: ").await,
        false => input::read("-".as_ref()),
    }
}

fn summary(verb: &str, Secret { name, kind, scope, .. }: &Secret) -> String {
    let when =
        if *kind == SecretKind::Variable { "; spaces get it at their next start" } else { "" };
    clean(&format!("{verb} {kind} {name} for {}{when}", scope.join(", "))) + "\n"
}

fn list(secrets: Vec<Secret>, colour: bool) -> String {
    if secrets.is_empty() {
        return "There are no secrets; add one with `knot secret add NAME --kind KIND --scope SCOPE`\n"
            .to_owned();
    }
    let rows = secrets.into_iter().map(|secret| {
        let detail = match (secret.void, secret.conflicts.is_empty()) {
            (true, _) => "void: add it again".to_owned(),
            (false, false) => "changed twice: edit it again".to_owned(),
            (false, true) => secret.public_key.or(secret.user).unwrap_or_default(),
        };
        [
            secret.name.into(),
            secret.kind.as_str().into(),
            secret.scope.join(", ").into(),
            detail.into(),
        ]
    });
    table(["NAME", "KIND", "SCOPE", "USER OR PUBLIC KEY"], rows.collect(), colour)
}

/// The options of `knot git`.
#[derive(Debug, Args)]
pub(crate) struct Git {
    /// Author's name in your commits; empty for that of your account
    #[arg(long)]
    name: Option<String>,
    /// Author's address in your commits; empty for that of your account
    #[arg(long, value_name = "ADDRESS")]
    email: Option<String>,
    /// Repository with your dotfiles; empty for none
    #[arg(long, value_name = "URL")]
    dotfiles: Option<String>,
}

/// `knot git`: sets the given settings, and prints all.
pub(crate) async fn git(context: &Context, git: Git) -> Result<(), Failure> {
    let Git { name: git_name, email: git_email, dotfiles } = git;
    let request = EditMe { git_name, git_email, dotfiles, ..EditMe::default() };
    let client = context.client()?;
    let response: ApiResponse<User> = match request == EditMe::default() {
        true => client.get(&routes::GET_ACCOUNT.at([])).await?,
        false => client.send(&routes::CHANGE_ACCOUNT.at([]), Body::Json(&request)).await?,
    };
    let User { git_name, git_email, dotfiles, .. } = response.value;
    let dotfiles = dotfiles.unwrap_or_else(|| "none".to_owned());
    let rows =
        vec![("Name", git_name.into()), ("Email", git_email.into()), ("Dotfiles", dotfiles.into())];
    context.output.show(&response.raw, |colour| details(rows, colour))
}

#[derive(Debug, Subcommand)]
pub(crate) enum SpaceCommand {
    /// Let a space use your secrets, after it was shared, given to you, or created from a pull request or an
    /// unknown repository
    ///
    /// It can then use your forwarded SSH agent too. From its next start on, a space that was shared or given to you also
    /// gets its secret parameters, and reaches your other spaces. So can everybody with whom it is shared now.
    Consent {
        /// Name or id of the space
        name: String,
        /// Withdraw the consent
        #[arg(long)]
        withdraw: bool,
    },
}

/// Returns a line that names the secrets that a new space gets only after a consent.
pub(crate) async fn withheld(client: &Client, space: &Space) -> Option<String> {
    let consent = client.get::<SpaceConsent>(&routes::GET_CONSENT.at([&space.id])).await.ok()?;
    let (name, SpaceConsent { state, secrets }) = (&space.name, consent.value);
    (state == ConsentState::CloneOnly && !secrets.is_empty()).then(|| {
        format!(
            "knot: the code of {name} may be a stranger's, so it cannot use {}; if you trust it, run \
             `knot space consent {name}`",
            secrets.join(", ")
        )
    })
}

/// `knot space consent`: gives or withdraws the consent.
pub(crate) async fn consent(context: &Context, command: SpaceCommand) -> Result<(), Failure> {
    let SpaceCommand::Consent { name, withdraw } = command;
    let entry = if withdraw { routes::WITHDRAW_CONSENT } else { routes::GIVE_CONSENT };
    let response: ApiResponse<SpaceConsent> =
        context.client()?.send(&entry.at([&name]), EMPTY).await?;
    let text = match response.value.secrets.as_slice() {
        _ if withdraw => {
            format!(
                "{name} no longer gets its owner's secrets; it keeps its variables and its network until it stops"
            )
        }
        [] => format!(
            "{name} may use your secrets, but it is in the scope of none; it gets any secret parameters and your network at its next start"
        ),
        secrets => {
            format!(
                "{name} may use {}; it gets variables, secret parameters and your network at its next start",
                secrets.join(", ")
            )
        }
    };
    context.output.show(&response.raw, |_| clean(&text) + "\n")
}
