//! `knot token`: manages API tokens, with which programs act as their owner.

use clap::{Args, Subcommand};
use serde_json::json;

use super::client::{ApiResponse, Body, Client};
use super::context::Context;
use super::credentials::{Owner, expiry, expiry_or_never};
use super::failure::Failure;
use super::roles::PERMISSIONS;
use super::text::{clean, table};
use super::time::age;
use knot_api::{Confinement, CreateToken, CreatedToken, Credentials, Problem, Token, routes};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create an API token, and print only its secret to stdout
    #[command(after_help = PERMISSIONS)]
    Create {
        /// Name of the new token, such as the program that uses it
        name: String,
        /// Permission for which the token can be used, or `all` (repeatable)
        #[arg(long = "scope", value_name = "PERMISSION", required_unless_present_any = ["confined", "templates"])]
        scopes: Vec<String>,
        #[command(flatten)]
        limits: Limits,
        /// Number of days until the token expires, at most 3650 [default: 90]
        #[arg(long, value_name = "N", value_parser = super::input::parse_days)]
        days: Option<u32>,
    },
    /// List your API tokens
    #[command(visible_alias = "list")]
    Ls,
    /// Delete an API token: programs can no longer use it
    #[command(visible_alias = "rm")]
    Delete {
        /// Name or id of the token
        name: String,
        #[command(flatten)]
        owner: Owner,
    },
}

/// The options of a confined token.
#[derive(Debug, Args)]
pub(crate) struct Limits {
    /// Let the token use only the spaces that it creates, as a coding agent should
    #[arg(long, conflicts_with = "scopes", requires = "templates")]
    confined: bool,
    /// With --confined: a template that it may create spaces from (repeatable)
    #[arg(
        long = "template",
        short,
        value_name = "NAME",
        requires = "confined",
        conflicts_with = "scopes"
    )]
    templates: Vec<String>,
    /// With --confined: the maximum number of its spaces [default: only your own limits]
    #[arg(long, value_name = "N", requires = "confined", conflicts_with = "scopes")]
    max_spaces: Option<u64>,
    /// With --confined: the time after which its spaces are deleted, such as 2h [default: the template's]
    #[arg(long, value_name = "TIME", requires = "confined", conflicts_with = "scopes", value_parser = super::input::parse_ttl)]
    ttl: Option<u64>,
    /// With --confined: a secret of yours that its spaces get (repeatable)
    #[arg(long = "secret", value_name = "NAME", requires = "confined", conflicts_with = "scopes")]
    secrets: Vec<String>,
    /// With --confined: give its spaces your dotfiles
    #[arg(long, requires = "confined", conflicts_with = "scopes")]
    dotfiles: bool,
    /// With --confined: a repository that its spaces fetch without seeing your git token (repeatable)
    #[arg(long = "repo", value_name = "URL", requires = "confined", conflicts_with = "scopes")]
    repositories: Vec<String>,
    /// With --repo: a branch that its spaces may push to, such as 'bot/*' (repeatable) [default: none]
    #[arg(long, value_name = "BRANCH", requires = "repositories", conflicts_with = "scopes")]
    push: Vec<String>,
}

impl Limits {
    fn request(self) -> Option<Confinement> {
        let mut wanted = self.confined.then(Confinement::default)?;
        (wanted.templates, wanted.secrets) = (self.templates, self.secrets);
        (wanted.max_spaces, wanted.ttl, wanted.dotfiles) =
            (self.max_spaces, self.ttl, self.dotfiles);
        (wanted.repositories, wanted.push) = (self.repositories, self.push);
        Some(wanted)
    }
}

/// Runs a subcommand.
pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::Create { name, scopes, limits, days } => {
            create(context, &CreateToken { name, scopes, days, confined: limits.request() }).await
        }
        Command::Ls => list(context).await,
        Command::Delete { name, owner } => delete(context, &name, &owner).await,
    }
}

/// Creates a token. A shell script can assign the output to a variable: explanations go to stderr.
async fn create(context: &Context, request: &CreateToken) -> Result<(), Failure> {
    let (client, target) = (context.client()?, routes::CREATE_TOKEN.at([]));
    let response: ApiResponse<CreatedToken> = client.send(&target, Body::Json(request)).await?;
    let CreatedToken { token, secret } = &response.value;
    context.output.show(&response.raw, |_| format!("{}\n", clean(secret)))?;
    if context.shows_progress() {
        let (name, scopes) = (clean(&token.name), clean(&token.purpose()));
        let expires = match &token.expires {
            Some(at) => format!("expires {}", clean(&expiry(at, response.now))),
            None => "never expires".to_owned(),
        };
        eprintln!("knot: created {name} for {scopes}; it {expires}, and is not shown again");
    }
    Ok(())
}

async fn list(context: &Context) -> Result<(), Failure> {
    let response: ApiResponse<Credentials> =
        context.client()?.get(&routes::LIST_MY_CREDENTIALS.at([])).await?;
    let tokens = json!({ "tokens": response.raw.get("tokens") });
    context.output.show(&tokens, |colour| {
        if response.value.tokens.is_empty() {
            return "You have no API tokens; create one with `knot token create NAME --scope \
                    PERMISSION`\n"
                .to_owned();
        }
        token_table(response.value.tokens, response.now, colour)
    })
}

/// Formats API tokens as a table. `now` is the server's time.
pub(crate) fn token_table(tokens: Vec<Token>, now: Option<i64>, colour: bool) -> String {
    let rows = tokens.into_iter().map(|token| {
        let expires = expiry_or_never(token.expires.as_deref(), now);
        [
            token.name.clone().into(),
            token.purpose().into(),
            age(&token.created, now).into(),
            expires.into(),
            token.id.into(),
        ]
    });
    table(["NAME", "SCOPES", "AGE", "EXPIRES", "ID"], rows.collect(), colour)
}

async fn delete(context: &Context, key: &str, owner: &Owner) -> Result<(), Failure> {
    let client = context.client()?;
    let known: ApiResponse<Credentials> = client.get(&owner.credentials()).await?;
    let id = find_id(&known.value.tokens, key)?;
    let target = owner.one(routes::DELETE_MY_TOKEN, routes::DELETE_USER_TOKEN, id);
    client.delete(&target).await?;
    if known.value.tokens.iter().any(|token| token.id == id && token.confined.is_some()) {
        name_running_spaces(&client, id, owner).await;
    }
    let result = json!({ "token": id, "state": "gone" });
    context.output.show(&result, |_| format!("Deleted API token {}\n", clean(key)))
}

/// Says which spaces of a deleted token still run. They now name the token by its id.
async fn name_running_spaces(client: &Client, token: &str, owner: &Owner) {
    let Ok(all) = client.get::<knot_api::Spaces>(&routes::LIST_SPACES.at([])).await else { return };
    for space in all.value.spaces.iter().filter(|space| space.confined_to.as_deref() == Some(token))
    {
        let name = clean(&space.name);
        let key = clean(if owner.other().is_some() { &space.id } else { &space.name });
        if space.desired == knot_api::Desired::Running {
            eprintln!(
                "knot: {name} keeps running; `knot space stop {key}` also ends programs that hide from knot"
            );
        } else if space.enterable || !space.home_reachable {
            eprintln!(
                "knot: the token's commands may run in {name} until its server has stopped it"
            );
        }
    }
}

/// Returns the id of the token with this id or name. If there is none, returns `key`: the server's
/// response to it explains what is wrong.
fn find_id<'a>(tokens: &'a [Token], key: &'a str) -> Result<&'a str, Failure> {
    if tokens.iter().any(|token| token.id == key) {
        return Ok(key);
    }
    let named = tokens.iter().filter(|token| token.name == key);
    let ids: Vec<&str> = named.map(|token| token.id.as_str()).collect();
    match ids.as_slice() {
        [] => Ok(key),
        [id] => Ok(*id),
        ids => {
            let problem = Problem {
                kind: "about:blank".to_owned(),
                title: "The name is ambiguous".to_owned(),
                status: 409,
                code: "ambiguous_name".to_owned(),
                detail: format!(
                    "several tokens have the name {key}: use one of the ids {}",
                    ids.join(", ")
                ),
            };
            Err(Failure::refused(&problem, json!(problem), None))
        }
    }
}
