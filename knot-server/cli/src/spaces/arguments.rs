//! The options of `knot space` that are passed on as a whole, and the parsers of values.

use std::time::Duration;

use clap::{Arg, Args};

use super::super::input::parse_duration;

/// Default time to wait.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Sets the default of `--timeout` for a command that copies the files of a space.
pub(super) fn transfer_timeout(timeout: Arg) -> Arg {
    timeout.default_value("2h").help("Time to wait, such as 30s, 5m or 1h30m")
}

/// The repository of a new space.
#[derive(Debug, Args)]
pub(crate) struct Repository {
    /// Address of the repository, if you give the space another name
    #[arg(long, value_name = "URL")]
    pub(crate) repo: Option<String>,
    /// Branch, tag or commit to check out [default: the repository's default branch]
    #[arg(long = "ref", value_name = "REF")]
    pub(crate) reference: Option<String>,
    /// Path of the devcontainer.json if the repository has several, or a directory of a monorepo
    #[arg(long, value_name = "PATH")]
    pub(crate) config: Option<String>,
    /// Read the git host's access token from stdin, and store it as your secret for this repository
    #[arg(long)]
    pub(crate) token_stdin: bool,
    /// User name that belongs to the token [default: the name in the address]
    #[arg(long, value_name = "NAME", requires = "token_stdin")]
    pub(crate) token_user: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct EditSpace {
    /// Name or id of the space
    pub(crate) name: String,
    /// New name
    #[arg(long = "name", value_name = "NAME")]
    pub(crate) new_name: Option<String>,
    /// Description of the space
    #[arg(long, value_name = "TEXT")]
    pub(crate) description: Option<String>,
    /// Note for the users of the space
    #[arg(long, value_name = "TEXT")]
    pub(crate) note: Option<String>,
    /// Add an alternative name, for one of the space's ports (repeatable)
    #[arg(long, value_name = "NAME=PORT", value_parser = parse_alt_name)]
    pub(crate) alt: Vec<(String, u16)>,
    /// Remove an alternative name (repeatable)
    #[arg(long, value_name = "NAME")]
    pub(crate) no_alt: Vec<String>,
    /// Spaces that must run before this one starts; replaces the current list (repeatable)
    #[arg(long, value_name = "SPACE")]
    pub(crate) depends_on: Vec<String>,
    /// Remove all dependencies
    #[arg(long, conflicts_with = "depends_on")]
    pub(crate) no_dependencies: bool,
    /// Correct the address of a repository whose clone has failed
    #[arg(long, value_name = "URL")]
    pub(crate) repo: Option<String>,
    /// Correct its branch, tag or commit; '' returns to the default branch
    #[arg(long = "ref", value_name = "REF")]
    pub(crate) reference: Option<String>,
}

#[derive(Debug, Args)]
#[group(skip)]
pub(crate) struct Share {
    /// Name or id of the space
    pub(crate) name: String,
    /// Name or id of the user
    pub(crate) user: String,
}

#[derive(Debug, Args)]
#[command(mut_arg("timeout", transfer_timeout))]
pub(crate) struct Move {
    /// Name or id of the space
    pub(crate) name: String,
    /// New home server; name the current home to cancel a move
    #[arg(long, value_name = "SERVER")]
    pub(crate) to: String,
    /// Start with new, empty volumes instead of copying them
    #[arg(long)]
    pub(crate) with_empty_volumes: bool,
    #[command(flatten)]
    pub(crate) consent: Consent,
    #[command(flatten)]
    pub(crate) wait: Wait,
}

#[derive(Debug, Args)]
#[command(mut_arg("timeout", transfer_timeout))]
pub(crate) struct Recover {
    /// Name or id of the space
    #[arg(required_unless_present_any = ["from", "node"])]
    pub(crate) name: Option<String>,
    /// Recover all spaces of this lost server
    #[arg(long, value_name = "SERVER", conflicts_with_all = ["name", "snapshot"])]
    pub(crate) from: Option<String>,
    /// Give up this dead node of Nomad, and restart its spaces on other nodes
    #[arg(
        long,
        conflicts_with_all = ["name", "from", "to", "snapshot", "with_empty_volumes", "force"]
    )]
    pub(crate) node: Option<String>,
    /// New home server [default: chosen automatically]
    #[arg(long, value_name = "SERVER")]
    pub(crate) to: Option<String>,
    /// Restore this backup [default: the newest files]
    #[arg(long = "backup", short = 'b', visible_alias = "snapshot", value_name = "ID")]
    #[arg(conflicts_with = "with_empty_volumes")]
    pub(crate) snapshot: Option<String>,
    /// Start with new, empty volumes; with --from, only if a space has no backup
    #[arg(long)]
    pub(crate) with_empty_volumes: bool,
    /// Recover even if the home responds
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) consent: Consent,
    #[command(flatten)]
    pub(crate) wait: Wait,
}

/// Whether to continue after a command has said what would be lost.
#[derive(Debug, Args)]
pub(crate) struct Consent {
    /// Only print what would be lost
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation on a terminal
    #[arg(long, short)]
    pub(crate) yes: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Change {
    /// Name or id of the space
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) wait: Wait,
}

/// Whether to wait for the outcome of a request, and how long.
#[derive(Clone, Debug, Args)]
pub(crate) struct Wait {
    /// Wait for the outcome; --wait=false or --no-wait returns once the server has accepted the
    /// request, and --wait=setup also waits for a repository's postCreateCommand
    #[arg(
        long,
        value_name = "WHAT",
        num_args = 0..=1,
        require_equals = true,
        default_value = "true",
        default_missing_value = "true",
        value_parser = Until::parse,
        action = clap::ArgAction::Set,
        overrides_with = "no_wait"
    )]
    wait: Until,
    #[arg(long, hide = true, overrides_with = "wait")]
    no_wait: bool,
    /// Time to wait, such as 30s, 5m or 1h30m [default: 5m, and longer while a repository is set up]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    timeout: Option<Duration>,
}

/// The value of `--wait`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Until {
    Accepted,
    Outcome,
    SetUp,
}

impl Until {
    fn parse(text: &str) -> Result<Self, &'static str> {
        match knot_input::keyword::boolean(text) {
            Ok(false) => Ok(Self::Accepted),
            Ok(true) => Ok(Self::Outcome),
            Err(_) if matches!(&*text.trim().to_lowercase(), "setup" | "set-up") => Ok(Self::SetUp),
            Err(_) => Err("expected true, false or setup"),
        }
    }
}

impl Wait {
    /// Waits as a command does without these options.
    pub(super) const USUAL: Self = Self { wait: Until::Outcome, no_wait: false, timeout: None };

    /// Returns whether to wait for the whole set-up.
    pub(crate) fn needs_setup(&self) -> bool {
        self.wait == Until::SetUp
    }

    /// Returns the time to wait; `None` to return at once.
    pub(crate) fn limit(&self) -> Option<Duration> {
        (self.wait != Until::Accepted && !self.no_wait)
            .then_some(self.timeout.unwrap_or(DEFAULT_TIMEOUT))
    }

    /// Returns whether the limit is only the default, which a long set-up may exceed.
    pub(crate) fn is_patient(&self) -> bool {
        self.timeout.is_none()
    }
}

pub(super) fn parse_variable(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("expected NAME=VALUE".to_owned()),
    }
}

pub(super) fn parse_target(text: &str) -> Result<(String, u16), String> {
    let parts = text.rsplit_once(':').map(|(space, port)| (space, port.parse::<u16>()));
    match parts {
        Some((space, Ok(port))) if !space.is_empty() && port > 0 => Ok((space.to_owned(), port)),
        _ => Err("expected SPACE:PORT".to_owned()),
    }
}

fn parse_alt_name(text: &str) -> Result<(String, u16), String> {
    let parts = text.split_once('=').map(|(name, port)| (name, port.parse::<u16>()));
    match parts {
        Some((name, Ok(port))) if !name.is_empty() => Ok((name.to_owned(), port)),
        _ => Err("expected NAME=PORT".to_owned()),
    }
}
