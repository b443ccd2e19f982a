//! The subcommands of `knot space` and their options.

use std::time::Duration;

use clap::{Arg, Args, Subcommand};

use super::super::input::{parse_duration, parse_ttl};
use super::super::terminal;

/// Default time to wait.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Sets the default of `--timeout` for a command that copies the files of a space.
fn transfer_timeout(timeout: Arg) -> Arg {
    timeout.default_value("2h").help("Time to wait, such as 30s, 5m or 1h30m")
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a space
    Create {
        /// Name of the new space [default: that of the repository]
        #[arg(required_unless_present = "repo")]
        name: Option<String>,
        /// Name or id of its template [default: one that allows the repository]
        #[arg(long, short, value_name = "NAME", required_unless_present = "repo")]
        template: Option<String>,
        #[command(flatten)]
        repository: Repository,
        /// Start the space, too; the default with --repo
        #[arg(long)]
        start: bool,
        /// Do not start the space
        #[arg(long, conflicts_with = "start")]
        no_start: bool,
        /// Delete the space after this time, such as 2h [default: the template's limit, or never]
        #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
        ttl: Option<u64>,
        /// Home server [default: chosen automatically]
        #[arg(long, value_name = "SERVER")]
        server: Option<String>,
        /// Idempotency key, with which you can safely repeat the whole command [default: a new one]
        #[arg(long, value_name = "KEY")]
        key: Option<String>,
        /// Set a parameter of the template (repeatable)
        #[arg(long = "param", short, value_name = "NAME=VALUE", value_parser = parse_variable)]
        parameters: Vec<(String, String)>,
        #[command(flatten)]
        wait: Wait,
    },
    /// Show or set a space's values for the template's parameters; the next start uses them
    Parameters {
        /// Name or id of the space
        name: String,
        /// Set a parameter (repeatable)
        #[arg(long = "param", short, value_name = "NAME=VALUE", value_parser = parse_variable)]
        set: Vec<(String, String)>,
        /// Remove a parameter's value (repeatable)
        #[arg(long, value_name = "NAME")]
        unset: Vec<String>,
    },
    /// List spaces
    #[command(visible_alias = "list")]
    Ls,
    /// Show a space
    Show {
        /// Name or id of the space
        name: String,
    },
    /// Start a space
    Start {
        #[command(flatten)]
        change: Change,
        /// Replace volumes that have disappeared by empty ones, instead of restoring them
        #[arg(long)]
        with_empty_volumes: bool,
    },
    /// Stop a space
    Stop(Change),
    /// Restart a space, with the newest revision of its template
    Restart(Change),
    /// Copy a space with its files, and start the copy
    #[command(mut_arg("timeout", transfer_timeout))]
    Copy {
        /// Name or id of the original
        name: String,
        /// Name of the copy
        copy: String,
        /// Delete the copy after this time, such as 2h [default: the template's limit, or never]
        #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
        ttl: Option<u64>,
        /// Do not start the copy: it is a point to return to
        #[arg(long)]
        no_start: bool,
        /// Idempotency key, with which you can safely repeat the whole command [default: a new one]
        #[arg(long, value_name = "KEY")]
        key: Option<String>,
        #[command(flatten)]
        wait: Wait,
    },
    /// Set a space up again from its image or its devcontainer.json, and start it; its volumes stay
    Rebuild {
        #[command(flatten)]
        change: Change,
        /// Use this devcontainer.json from now on; '' returns to the default one
        #[arg(long, value_name = "PATH")]
        config: Option<String>,
    },
    /// Delete a space and, after the retention time, its volumes that are not kept
    #[command(visible_alias = "rm")]
    Delete {
        #[command(flatten)]
        change: Change,
        /// Do not ask if its checkout has uncommitted or unpushed work
        #[arg(long, short)]
        yes: bool,
    },
    /// Postpone the stop that a space's schedule or maximum uptime requires
    Postpone {
        /// Name or id of the space
        name: String,
        /// How much longer it runs, such as 30m [default: 1h, or as much as its template allows]
        #[arg(long, value_name = "TIME", value_parser = super::super::input::parse_seconds)]
        by: Option<u32>,
    },
    /// Give a space more time to live
    Extend {
        /// Name or id of the space
        name: String,
        /// The time to add, such as 2h
        #[arg(long, value_name = "TIME", value_parser = parse_ttl, required_unless_present = "for_ever")]
        by: Option<u64>,
        /// Remove its time to live
        #[arg(long, alias = "forever", conflicts_with = "by")]
        for_ever: bool,
    },
    /// Make the space of a confined token an ordinary one of yours; the token loses it
    TakeOver {
        /// Name or id of the space
        name: String,
    },
    /// Change a space's names, description, note or dependencies
    Edit(EditSpace),
    /// Let another user enter a space, start it and stop it
    Share(Share),
    /// Stop sharing a space with a user
    Unshare(Share),
    /// Move a space to another server with its files; its current home must be up
    Move(Move),
    /// Recover spaces from their backups after their home was lost; the old copy may still be running
    Recover(Recover),
    /// Continue a space that was created twice with the files of its other copy
    #[command(mut_arg("timeout", transfer_timeout))]
    RestoreCopy {
        /// Name or id of the space
        name: String,
        /// Server that has the files [default: that of the only other copy]
        #[arg(long, value_name = "SERVER")]
        from: Option<String>,
        #[command(flatten)]
        wait: Wait,
    },
    /// Stop showing the other copies of a space; their files stay archived
    DismissCopy {
        /// Name or id of the space
        name: String,
    },
    /// Forward a port on a space's loopback to another space
    Forward {
        /// Name or id of the space
        name: String,
        /// Port to listen on, in the space
        port: u16,
        /// Space and port to forward to
        #[arg(value_name = "SPACE:PORT", value_parser = parse_target, required_unless_present = "remove")]
        to: Option<(String, u16)>,
        /// Remove the forward
        #[arg(long, conflicts_with = "to")]
        remove: bool,
    },
    /// Run a command in a space
    Exec {
        /// Name or id of the space
        name: String,
        /// Working directory [default: the checkout, or else the home directory]
        #[arg(long, short, value_name = "DIR")]
        workdir: Option<String>,
        /// Set an environment variable (repeatable)
        #[arg(long, short, value_name = "NAME=VALUE", value_parser = parse_variable)]
        env: Vec<(String, String)>,
        /// Accepted for the habit of writing -it: stdin is always forwarded
        #[arg(long, short)]
        interactive: bool,
        /// Run the command on your terminal
        #[arg(long, short)]
        tty: bool,
        /// Command and its arguments, after --
        #[arg(required = true, trailing_var_arg = true, value_name = "COMMAND")]
        command: Vec<String>,
    },
    /// Print the container's output, or the provisioning log
    Logs {
        /// Name or id of the space
        name: String,
        /// Print the provisioning log
        #[arg(long)]
        provision: bool,
        /// Print the log of this start, such as 1.3 [default: the newest]
        #[arg(long, value_name = "NUMBER")]
        generation: Option<String>,
        /// Print the log of the start before the newest
        #[arg(long, short, conflicts_with_all = ["generation", "follow"])]
        previous: bool,
        /// Follow the log
        #[arg(long, short)]
        follow: bool,
    },
    /// Print the shell command that starts the agent, on platform manual; it contains a secret
    #[command(name = "agent-command")]
    Agent {
        /// Name or id of the space
        name: String,
    },
    /// List the starts that have logs
    Generations {
        /// Name or id of the space
        name: String,
    },
    /// Show CPU, memory and disk usage, now and over the last day
    Usage {
        /// Name or id of the space
        name: String,
    },
    /// Open a login shell in a space; Enter, ~ and . detach from it and leave it running
    Terminal(terminal::Arguments),
    /// List the terminals of a space
    Terminals {
        /// Name or id of the space
        name: String,
    },
}

/// The repository of a new space.
#[derive(Debug, Args)]
pub(crate) struct Repository {
    /// Clone this git repository: an HTTPS or SSH address
    #[arg(long, value_name = "URL")]
    pub(crate) repo: Option<String>,
    /// Branch, tag or commit to check out [default: the repository's default branch]
    #[arg(long = "ref", value_name = "REF", requires = "repo")]
    pub(crate) reference: Option<String>,
    /// Path of the devcontainer.json if the repository has several, or a directory of a monorepo
    #[arg(long, value_name = "PATH", requires = "repo")]
    pub(crate) config: Option<String>,
    /// Read the git host's access token from stdin, and store it as your secret for this repository
    #[arg(long, requires = "repo")]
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
}

#[derive(Debug, Args)]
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
    #[arg(long, value_name = "ID", conflicts_with = "with_empty_volumes")]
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
    /// request
    #[arg(
        long,
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_value = "true",
        default_missing_value = "true",
        value_parser = knot_input::keyword::boolean,
        action = clap::ArgAction::Set,
        overrides_with = "no_wait"
    )]
    wait: bool,
    #[arg(long, hide = true, overrides_with = "wait")]
    no_wait: bool,
    /// Time to wait, such as 30s, 5m or 1h30m [default: 5m, and longer while a repository is set up]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    timeout: Option<Duration>,
}

impl Wait {
    /// Returns the time to wait; `None` to return at once.
    pub(crate) fn limit(&self) -> Option<Duration> {
        (self.wait && !self.no_wait).then_some(self.timeout.unwrap_or(DEFAULT_TIMEOUT))
    }

    /// Returns whether the limit is only the default, which a long set-up may exceed.
    pub(crate) fn is_patient(&self) -> bool {
        self.timeout.is_none()
    }
}

fn parse_variable(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("expected NAME=VALUE".to_owned()),
    }
}

fn parse_target(text: &str) -> Result<(String, u16), String> {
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
