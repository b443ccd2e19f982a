//! What every command needs: the configuration, a client, and the output format.

use clap::Args;

use super::acknowledgements::{self, Copies};
use super::address::Address;
use super::client::{Client, LastSpace};
use super::config::{Config, ConfigDir};
use super::endpoints::Endpoints;
use super::failure::Failure;
use super::output::OutputFormat;

/// Help heading of the options that every command accepts.
const GLOBAL_OPTIONS: &str = "Global options";

/// Options that every command accepts.
#[derive(Debug, Args)]
pub(crate) struct GlobalOptions {
    /// Server address: a URL or HOST:PORT; separate several with commas [env: KNOT_URL]
    #[arg(long, global = true, help_heading = GLOBAL_OPTIONS, value_name = "URL")]
    url: Option<String>,
    /// Use only the servers that you name, even if none can be reached [env: KNOT_NO_FAILOVER]
    #[arg(long, global = true, help_heading = GLOBAL_OPTIONS)]
    no_failover: bool,
    /// API token; other users of this machine can see it in the process list [env: KNOT_TOKEN]
    #[arg(long, global = true, help_heading = GLOBAL_OPTIONS, value_name = "TOKEN")]
    token: Option<String>,
    /// Wait until N servers hold a write [default: the cluster's write policy] [env: KNOT_COPIES]
    #[arg(long, global = true, help_heading = GLOBAL_OPTIONS, value_name = "N")]
    #[arg(value_parser = acknowledgements::parse)]
    copies: Option<u64>,
    /// Print JSON, and errors as problem JSON (RFC 9457)
    #[arg(long, global = true, help_heading = GLOBAL_OPTIONS)]
    pub(crate) json: bool,
}

/// Configuration and options that all commands share.
pub(crate) struct Context {
    /// Directory of the program's files; `None` if the environment has no home directory.
    pub(crate) config_dir: Option<ConfigDir>,
    /// Content of the config file.
    pub(crate) config: Config,
    /// Format of the results on stdout.
    pub(crate) output: OutputFormat,
    /// Value of `--url`.
    given_url: Option<String>,
    /// Whether to use only the servers that the user named.
    no_failover: bool,
    /// The number of servers that should hold a write; `None` for the cluster's default.
    copies: Option<u64>,
    /// Value of `--token`.
    pub(crate) given_token: Option<String>,
    /// The space that the command has last sent a request about.
    pub(crate) last_space: LastSpace,
}

impl Context {
    /// Reads the config file and the environment.
    pub(crate) fn new(options: GlobalOptions) -> Result<Self, Failure> {
        let config_dir = ConfigDir::find();
        Ok(Self {
            config: Config::load(config_dir.as_ref())?,
            config_dir,
            output: OutputFormat::detect(options.json),
            given_url: options.url,
            last_space: LastSpace::default(),
            no_failover: options.no_failover
                || variable("KNOT_NO_FAILOVER")
                    .is_some_and(|value| knot_input::keyword::boolean(&value) != Ok(false)),
            copies: options.copies.map_or_else(copies_from_environment, |n| Ok(Some(n)))?,
            given_token: options.token.map(|token| trim(&token)),
        })
    }

    /// Returns the address of the server to try first.
    pub(crate) fn address(&self) -> Result<Address, Failure> {
        self.addresses()?.into_iter().next().ok_or_else(no_server)
    }

    /// Returns the servers' addresses from `--url`, else from `KNOT_URL`, else the last one signed
    /// in to.
    fn addresses(&self) -> Result<Vec<Address>, Failure> {
        let url = self
            .given_url
            .clone()
            .or_else(|| variable("KNOT_URL"))
            .or_else(|| self.config.url.clone());
        match url {
            Some(urls) => {
                urls.trim_end_matches([',', ' ']).split(',').map(Address::parse).collect()
            }
            None => Err(no_server()),
        }
    }

    /// Creates a client, with the token from `--token`, else from `KNOT_TOKEN`, else the stored one
    /// for this address.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        let addresses = self.addresses()?;
        let address = addresses.first().cloned().ok_or_else(no_server)?;
        let stored = || self.config.tokens.get(&address.to_string()).cloned();
        let token = self.given_token.clone().or_else(|| variable("KNOT_TOKEN")).or_else(stored);
        if token.is_none() {
            return Err(Failure::not_signed_in(format!(
                "not signed in to {address}: sign in with `knot login {address}`, or set KNOT_TOKEN"
            )));
        }
        let source = match self.given_token {
            Some(_) => Some("--token"),
            None => variable("KNOT_TOKEN").map(|_| "KNOT_TOKEN"),
        };
        Ok(self.client_of(addresses, token)?.with_token_source(source))
    }

    /// Creates a client for these servers and, for failover, the known others of their cluster.
    pub(crate) fn client_of(
        &self,
        addresses: Vec<Address>,
        token: Option<String>,
    ) -> Result<Client, Failure> {
        let endpoints =
            Endpoints::new(addresses, token.as_deref(), self.config_dir.clone(), self.no_failover);
        let client = Client::new(endpoints, token, self.config_dir.clone())?;
        Ok(client.with_copies(Copies::new(self.copies)).noting(self.last_space.clone()))
    }

    /// Returns the environment variables with which another `knot` gets this one's options for servers and token.
    pub(crate) fn given_variables(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let given = [
            ("KNOT_URL", self.given_url.as_deref()),
            ("KNOT_TOKEN", self.given_token.as_deref()),
            ("KNOT_NO_FAILOVER", self.no_failover.then_some("true")),
        ];
        given.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }

    /// Whether to print progress: not with `--json`.
    pub(crate) fn shows_progress(&self) -> bool {
        self.output != OutputFormat::Json
    }
}

fn copies_from_environment() -> Result<Option<u64>, Failure> {
    let Some(text) = variable("KNOT_COPIES") else { return Ok(None) };
    let invalid = |why| Failure::usage(format!("invalid KNOT_COPIES `{text}`: {why}"));
    acknowledgements::parse(&text).map(Some).map_err(invalid)
}

fn no_server() -> Failure {
    Failure::not_signed_in(
        "no server address: sign in with `knot login URL`, or set KNOT_URL and KNOT_TOKEN",
    )
}

/// Returns an environment variable without surrounding white space; `None` if it is not set or empty.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().map(|value| trim(&value)).filter(|value| !value.is_empty())
}

/// Removes what `$(cat FILE)` leaves around a value: a byte order mark, or a carriage return.
fn trim(value: &str) -> String {
    knot_input::text::normalise(value).trim().to_owned()
}
