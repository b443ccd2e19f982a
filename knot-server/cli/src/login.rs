//! `knot login` and `knot logout`. The config file holds one API token per server address.

mod browser;

pub(crate) use self::browser::open_browser;

use std::io::{self, BufRead, IsTerminal, Read};

use clap::Args;
use serde_json::json;

use super::address::Address;
use super::client::{ApiResponse, Body, Client};
use super::config::Config;
use super::context::{Context, variable};
use super::endpoints::Endpoints;
use super::failure::Failure;
use super::prompt;
use super::text::clean;
use knot_api::{SignIn, SignedIn, User, routes};

/// Maximum length of a name or password, in bytes.
const MAX_INPUT_LEN: u64 = 4096;

#[derive(Debug, Args)]
pub(crate) struct Login {
    /// Server address: a URL or HOST:PORT
    #[arg(value_name = "URL")]
    server: Option<String>,
    /// Name of the user; by default, knot asks for it
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Read the password from stdin
    #[arg(long)]
    password_stdin: bool,
    /// Code of your authenticator app, or a recovery code; by default, knot asks if you need one
    #[arg(long, value_name = "CODE")]
    code: Option<String>,
    /// Sign in through a browser, for example with a passkey or an identity provider
    #[arg(long, conflicts_with_all = ["user", "password_stdin", "code"])]
    browser: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Logout {
    /// Only remove the API token from this computer, and leave it valid
    #[arg(long)]
    keep_token: bool,
}

/// Signs in and stores the API token. With `--token`, checks that token instead of requesting one.
pub(crate) async fn sign_in(context: &Context, login: Login) -> Result<(), Failure> {
    let address = match &login.server {
        Some(url) => Address::parse(url)?,
        None => context.address()?,
    };
    warn_if_exposed(&address);
    let (user, token) = match &context.given_token {
        Some(_) if login.user.is_some() || login.password_stdin || login.code.is_some() => {
            return Err(Failure::usage(
                "--token cannot be combined with --user, --password-stdin or --code",
            ));
        }
        Some(_) if login.browser => {
            return Err(Failure::usage("--token cannot be combined with --browser"));
        }
        Some(token) => with_token(context, &address, token.clone()).await?,
        None if login.browser => with_browser(context, &address).await?,
        None => with_password(context, &address, login).await?,
    };
    let mut config = context.config.clone();
    config.url = Some(address.to_string());
    store(context, config, &address, token, context.given_token.is_some()).await?;
    for name in ["KNOT_URL", "KNOT_TOKEN"] {
        if variable(name).is_some() {
            eprintln!("knot: note: {name} is set, and overrides the stored value");
        }
    }
    let result = json!({ "url": address.to_string(), "user": user });
    context.output.show(&result, |_| format!("Signed in to {address} as {}\n", clean(&user.name)))
}

/// Prints a warning if others can read what is sent to a server.
pub(crate) fn warn_if_exposed(address: &Address) {
    if address.is_exposed() {
        eprintln!(
            "knot: warning: the connection to {address} is not encrypted: others can read your password and data"
        );
    }
}

/// Adds an API token for a server to the config file, and writes it. Then asks the server for the
/// others of its cluster. `is_supplied` says that no sign-in of this program has created the token.
pub(crate) async fn store(
    context: &Context,
    mut config: Config,
    address: &Address,
    token: String,
    is_supplied: bool,
) -> Result<(), Failure> {
    config.supplied.retain(|url| *url != address.to_string());
    config.supplied.extend(is_supplied.then(|| address.to_string()));
    config.tokens.insert(address.to_string(), token.clone());
    config.store(context.config_dir.as_ref())?;
    context.client_of(vec![address.clone()], Some(token))?.discover_servers().await;
    Ok(())
}

/// Deletes the stored token, after it has revoked one that `knot login` has created.
pub(crate) async fn sign_out(context: &Context, logout: Logout) -> Result<(), Failure> {
    let address = context.address()?;
    let (url, mut config) = (address.to_string(), context.config.clone());
    let (token, is_supplied) = (config.tokens.remove(&url), config.supplied.remove(&url));
    let mut is_revoked = false;
    if let Some(token) = &token {
        if !is_supplied && !logout.keep_token {
            is_revoked = revoke(&context.client_of(vec![address], Some(token.clone()))?).await?;
        }
        config.store(context.config_dir.as_ref())?;
        Endpoints::new(Vec::new(), Some(token), context.config_dir.clone(), false).clear();
    }
    context.config_dir.as_ref().map_or(Ok(()), super::ssh::delete_keys)?;
    let result = json!({ "url": url, "signed_out": token.is_some(), "revoked": is_revoked });
    context.output.show(&result, |_| match token {
        Some(_) if is_revoked => format!("Signed out of {url}; the token is no longer valid\n"),
        Some(_) => format!("Signed out of {url}; the token itself stays valid\n"),
        None => format!("Not signed in to {url}\n"),
    })
}

/// Deletes the token of a client. Returns `false` for one that may not do that, and so comes from no sign-in.
async fn revoke(client: &Client) -> Result<bool, Failure> {
    match client.delete(&routes::DELETE_MY_TOKEN.at([knot_api::CURRENT_TOKEN])).await {
        Ok(()) => Ok(true),
        Err(failure) if failure.has_code("unauthenticated") => Ok(true),
        Err(failure) if failure.has_code("forbidden") => Ok(false),
        Err(failure) => {
            eprintln!(
                "knot: you are still signed in, because the token was not revoked: try again, or add --keep-token"
            );
            Err(failure)
        }
    }
}

async fn with_token(
    context: &Context,
    address: &Address,
    token: String,
) -> Result<(User, String), Failure> {
    let client = context.client_of(vec![address.clone()], Some(token.clone()))?;
    let user: ApiResponse<User> = client.get(&routes::GET_ACCOUNT.at([])).await?;
    Ok((user.value, token))
}

async fn with_browser(context: &Context, address: &Address) -> Result<(User, String), Failure> {
    let client = context.client_of(vec![address.clone()], None)?;
    let token = browser::request_token(&client, address, &token_name()).await?;
    with_token(context, address, token).await
}

async fn with_password(
    context: &Context,
    address: &Address,
    login: Login,
) -> Result<(User, String), Failure> {
    let user = match login.user {
        Some(user) => user,
        None if login.password_stdin => {
            return Err(Failure::usage("--password-stdin needs --user NAME"));
        }
        None => match ask_user(address)? {
            Some(user) => user,
            None => return with_browser(context, address).await,
        },
    };
    let password = if login.password_stdin {
        super::input::read_line("password")?
    } else {
        prompt::secret(&format!("Password of {} at {address}: ", clean(&user))).await?
    };
    let client = context.client_of(vec![address.clone()], None)?;
    request_token(&client, user, password, login.code).await
}

/// Signs in with a password, and returns the user with a new API token. If the user has a second
/// factor and there is no `code`, asks for one.
pub(crate) async fn request_token(
    client: &Client,
    user: String,
    password: String,
    code: Option<String>,
) -> Result<(User, String), Failure> {
    let mut request = SignIn { user, password, code, token_name: Some(token_name()) };
    let response = match post(client, &request).await {
        Err(failure) if failure.has_code("second_factor_required") => {
            let question = "Code of your authenticator app, or a recovery code: ";
            request.code = Some(prompt::secret(question).await?);
            post(client, &request).await?
        }
        response => response?,
    };
    if response.value.temporary {
        eprintln!(
            "knot: warning: the server cannot save changes, so this sign-in lasts only an hour"
        );
    }
    match response.value.token {
        Some(token) => Ok((response.value.user, token)),
        None => Err(Failure::not_knot(format!(
            "{} accepted the password but returned no token: check the address",
            client.address()
        ))),
    }
}

async fn post(client: &Client, request: &SignIn) -> Result<ApiResponse<SignedIn>, Failure> {
    client.send(&routes::SIGN_IN.at([]), Body::Json(request)).await
}

/// Asks for the name of the user; `None` if the user prefers the browser.
fn ask_user(address: &Address) -> Result<Option<String>, Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::usage(prompt::NO_TERMINAL));
    }
    eprintln!("To sign in through a browser, leave the name empty.");
    eprint!("User at {address}: ");
    let mut line = String::new();
    let read = io::stdin().lock().take(MAX_INPUT_LEN).read_line(&mut line);
    read.map_err(|error| Failure::local(format!("cannot read from the terminal: {error}")))?;
    match line.trim() {
        _ if line.is_empty() => Err(Failure::usage("no user name given")),
        "" => Ok(None),
        user => Ok(Some(user.to_owned())),
    }
}

/// Returns the name of the new token in the user's list of tokens.
fn token_name() -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    format!("knot on {host}")
}
