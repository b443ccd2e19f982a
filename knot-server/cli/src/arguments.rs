//! The command line of `knot`.

mod guide;

use std::{convert::identity, ffi::OsString};

use clap::error::ErrorKind;
use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use self::guide::EVERYDAY;
pub use self::guide::HELP;
use super::context::GlobalOptions;
use super::failure::Failure;
use super::host_policy;
use super::{
    acknowledgements, activity, authorities, backups, cp, describe, groups, keepers, keys, limits,
    login, notifications, offers, port_forward, ports, providers, roles, secrets, sessions, spaces,
    ssh_config, ssh_dial, ssh_proxy, templates, tokens, undelete, users, variables, volumes,
};

const AFTER_HELP: &str = "\
Environment variables:
  KNOT_URL          Server address; several are separated by commas and tried in this order
  KNOT_TOKEN        API token
  KNOT_NO_FAILOVER  If set, use only the servers that you name, as with --no-failover
  KNOT_COPIES       Number of servers that should hold a write, as with --copies
  KNOT_RECONNECT_TIMEOUT
                    Time to keep reconnecting a command, copy or connection; at most 1h, the default
  KNOT_OUTBOUND_CA_FILE
                    File with CA certificates to trust in addition to the system's
  HTTPS_PROXY       Proxy for all servers, except for loopback and those in NO_PROXY
  SSL_CERT_FILE     PEM file with the CA certificates to trust instead of the system's
  NO_COLOR          If set, print no colours

  --url and --token override KNOT_URL and KNOT_TOKEN. These override what `knot login` stored in
  $XDG_CONFIG_HOME/knot/config.toml.

  An address is a URL or HOST:PORT. Without http:// or https://, knot uses HTTP for this machine
  and HTTPS for all others.

Exit codes:
    0  success
    1  the server refused, or the operation failed; also if a space runs, but its set-up has failed
    2  wrong usage
    3  not signed in, or not allowed
    4  not found
    5  conflict: the name is taken or ambiguous, or the space's state does not allow the operation
    6  no server can be reached
    7  timed out waiting for the outcome
  125  `exec`, `ssh` and `space terminal`: the command could not be run, or was lost
  141  the reader of the output has gone

  Otherwise, `exec` and `space terminal` exit with the status of the command. If signal N ended
  it, the status is 128 + N. `exec` gives 127 for a missing program, and 126 for a file that is
  not executable. `ssh` exits as OpenSSH does, so with 255 if its connection fails.";

/// Create, run and connect to development environments (spaces) on a knot cluster
#[derive(Debug, Parser)]
#[command(name = "knot", version = crate::version::TEXT)]
#[command(after_help = AFTER_HELP, infer_long_args = false)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) global: GlobalOptions,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Sign in to a server, and store an API token for it
    Login(login::Login),
    /// Revoke the token of `knot login`, and delete it and the keys of `knot ssh` from this computer
    Logout(login::Logout),
    /// Show the user that is signed in, and the server
    Whoami,
    /// Change your password; this ends all other sessions and API tokens
    Password,
    /// List everything with which you can sign in, and end sign-in sessions
    #[command(visible_alias = "sessions")]
    Session(sessions::Sessions),
    /// Manage your API tokens
    #[command(subcommand, visible_alias = "tokens")]
    Token(tokens::Command),
    /// Set the time zone of your spaces and their schedules
    TimeZone {
        /// IANA name, such as Europe/Athens
        zone: String,
    },
    /// Show or set your name and address for commits, and your dotfiles
    Git(secrets::Git),
    /// Manage the git tokens, SSH keys, variables and registry logins that spaces get
    #[command(subcommand, visible_alias = "secrets")]
    Secret(secrets::Command),
    /// Manage templates, from which spaces are created
    #[command(subcommand, visible_alias = "templates")]
    Template(templates::Command),
    /// Manage spaces, and run commands and terminals in them
    #[command(subcommand, visible_alias = "spaces")]
    Space(Space),
    /// Show a space's ports, and set who may open them over HTTP
    #[command(subcommand, visible_alias = "ports")]
    Port(ports::Command),
    /// Copy files and directories to or from a space
    Cp(cp::Cp),
    /// Delete a file or directory in a space, without starting it
    Rm(cp::remove::Rm),
    /// Serve the Model Context Protocol on stdin and stdout, so that a coding agent can use spaces
    Mcp(super::mcp::Mcp),
    /// Forward ports of this machine to a space
    PortForward(port_forward::PortForward),
    /// Manage volumes
    #[command(subcommand, visible_alias = "volumes")]
    Volume(volumes::Command),
    /// Back up and restore the files of spaces
    #[command(subcommand, visible_alias = "backups")]
    Backup(backups::Command),
    /// Show whether servers keep each other's spaces, and turn that on or off
    Keepers {
        #[command(subcommand)]
        command: Option<keepers::Command>,
    },
    /// Manage variables, which hold values for all templates
    #[command(subcommand, visible_alias = "variables")]
    Variable(variables::Command),
    /// Manage user accounts
    #[command(subcommand, visible_alias = "users")]
    User(users::Command),
    /// Manage groups of users, to which templates can be restricted
    #[command(subcommand, visible_alias = "groups")]
    Group(groups::Command),
    /// Manage roles, which grant permissions to users and groups
    #[command(subcommand, visible_alias = "roles")]
    Role(roles::Command),
    /// Manage identity providers, which sign users in or manage their accounts
    #[command(subcommand, visible_alias = "providers")]
    Provider(providers::Command),
    /// Show the resource usage of your spaces and your limits, and set limits for all users
    #[command(visible_alias = "limit")]
    Limits(limits::OwnLimits),
    /// Manage what templates may ask of the machines that run containers
    #[command(subcommand)]
    HostPolicy(host_policy::Command),
    /// Manage the editor that all spaces get in the browser
    #[command(subcommand)]
    Editor(crate::editor::Command),
    /// Show who did what: changes, sign-ins and refused requests
    #[command(after_help = activity::HELP)]
    Activity(activity::Activity),
    /// Bring back a deleted space, template or user, or list them
    Undelete(undelete::Undelete),
    /// Manage the channels that receive alarms: webhooks, email and heartbeats
    #[command(subcommand, visible_alias = "channels")]
    Channel(notifications::Command),
    /// Show a message on every page, and send it to all channels
    Notify(notifications::Notify),
    /// Manage the SSH keys that you sign in with
    #[command(subcommand, visible_alias = "keys")]
    Key(keys::Command),
    /// Manage SSH certificate authorities, whose certificates sign users in
    #[command(subcommand, visible_alias = "authorities")]
    Authority(authorities::Command),
    /// Print or write the configuration that `ssh SPACE.knot` needs
    SshConfig(ssh_config::SshConfig),
    /// Connect to the first SSH gateway that responds; for OpenSSH's ProxyCommand
    SshDial(ssh_dial::Dial),
    /// Serve an SSH connection that outlives servers and networks; for OpenSSH's ProxyCommand
    #[command(hide = true)]
    SshProxy(ssh_proxy::Proxy),
    /// List the servers of the cluster and their invitations, and set how many of them a write waits for
    #[command(subcommand, visible_alias = "servers")]
    Server(Server),
    #[command(flatten)]
    Describe(describe::Command),
    /// Print the version
    Version,
}

#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "a process has only one")]
pub(crate) enum Space {
    #[command(flatten)]
    Manage(spaces::Command),
    #[command(flatten)]
    Offer(offers::Command),
    #[command(flatten)]
    Consent(secrets::SpaceCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Server {
    /// List servers
    #[command(visible_alias = "list")]
    Ls,
    /// List the invitations of servers that have not joined
    Invitations,
    /// Revoke an invitation, so that its token admits no server
    Revoke {
        /// Name or id of the invitation
        invitation: String,
    },
    /// Show or set how many servers hold a write before it is confirmed
    WritePolicy {
        /// New number of servers, for all users
        #[arg(value_name = "COPIES", value_parser = acknowledgements::parse)]
        number: Option<u64>,
    },
}

/// Result of parsing the command line.
pub(crate) enum Parsed {
    /// A command to run.
    Run(Box<Arguments>),
    /// Help or the version, to print.
    Help(String),
    /// The subcommand is missing: help to print.
    Incomplete(String),
    /// Wrong usage.
    Invalid {
        /// The error.
        failure: Failure,
        /// Whether the command line contains `--json`.
        json: bool,
    },
}

/// Returns all commands and options.
pub fn definition() -> clap::Command {
    let program = HELP.with_examples(Arguments::command());
    let everyday = EVERYDAY.iter().enumerate().filter_map(|(position, name)| {
        let command = program.find_subcommand("space")?.find_subcommand(name)?;
        Some(command.clone().display_order(position))
    });
    let everyday: Vec<_> = everyday.collect();
    let later = |command: clap::Command| {
        let position = EVERYDAY.len() + command.get_display_order();
        command.display_order(position)
    };
    program.mut_subcommands(later).subcommands(everyday)
}

/// Reads an everyday command at the top as the subcommand of `knot space` that it is.
fn read(matches: &ArgMatches) -> Result<Arguments, clap::Error> {
    if !matches.subcommand_name().is_some_and(|name| EVERYDAY.contains(&name)) {
        return Arguments::from_arg_matches(matches);
    }
    let command = Command::Space(Space::from_arg_matches(matches)?);
    Ok(Arguments { global: GlobalOptions::from_arg_matches(matches)?, command })
}

/// Parses the command line, including the program's name.
pub(crate) fn parse(arguments: impl Iterator<Item = OsString>) -> Parsed {
    let arguments: Vec<OsString> = arguments.collect();
    let matches = HELP.parse(definition(), identity, &arguments);
    let error = match matches.and_then(|matches| read(&matches)) {
        Ok(parsed) => return Parsed::Run(Box::new(parsed)),
        Err(error) => error,
    };
    let text = error.render().to_string();
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => Parsed::Help(text),
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => Parsed::Incomplete(text),
        _ => {
            let json =
                arguments.iter().take_while(|word| *word != "--").any(|word| word == "--json");
            Parsed::Invalid { failure: Failure::usage(one_line(&text)), json }
        }
    }
}

/// Joins clap's message into one line: the error, tips and usage.
fn one_line(text: &str) -> String {
    let text = text.trim_start_matches("error: ");
    let paragraphs =
        text.split("\n\n").filter(|paragraph| !paragraph.starts_with("For more information"));
    let paragraphs = paragraphs.map(|paragraph| {
        let words = paragraph.split_whitespace().collect::<Vec<_>>().join(" ");
        match words.strip_prefix("Usage: ") {
            Some(usage) => format!("usage: {usage}"),
            None => words,
        }
    });
    paragraphs.filter(|paragraph| !paragraph.is_empty()).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn parse(line: &str) -> Parsed {
        super::parse(line.split_whitespace().map(OsString::from))
    }

    fn wait_limit(line: &str) -> Option<Duration> {
        match parse(line) {
            Parsed::Run(arguments) => match arguments.command {
                Command::Space(Space::Manage(spaces::Command::Start { change, .. })) => {
                    change.wait.limit()
                }
                _ => panic!("{line}"),
            },
            Parsed::Invalid { failure, .. } => panic!("{failure}"),
            _ => panic!("{line}"),
        }
    }

    #[test]
    fn clap_accepts_the_definition() {
        definition().debug_assert();
    }

    #[test]
    fn arguments_of_commands_do_not_replace_global_options() {
        // clap would confuse two arguments with the same id: `knot token delete ci` would sign in
        // with the token `ci`.
        let root = Arguments::command();
        let global: Vec<_> = root.get_arguments().map(|argument| argument.get_id()).collect();
        let mut commands: Vec<_> = root.get_subcommands().collect();
        while let Some(command) = commands.pop() {
            for id in command.get_arguments().map(|argument| argument.get_id()) {
                assert!(!global.contains(&id), "{} has an argument `{id}`", command.get_name());
            }
            commands.extend(command.get_subcommands());
        }
    }

    #[test]
    fn commands_wait_for_the_outcome_by_default() {
        let five_minutes = Some(Duration::from_secs(300));
        assert_eq!(wait_limit("knot space start dev"), five_minutes);
        assert_eq!(wait_limit("knot space start --wait dev"), five_minutes);
        assert_eq!(wait_limit("knot space start dev --wait=true"), five_minutes);
        assert_eq!(wait_limit("knot space start dev --wait=false"), None);
        assert_eq!(wait_limit("knot space start dev --no-wait"), None);
        assert_eq!(wait_limit("knot space start dev --no-wait --wait"), five_minutes);
        assert_eq!(wait_limit("knot space start dev --timeout 2s"), Some(Duration::from_secs(2)));
    }

    #[test]
    fn options_of_the_remote_command_are_not_parsed() {
        let Parsed::Run(arguments) = parse("knot space exec dev -- ls --json -l") else { panic!() };
        assert!(!arguments.global.json);
        let Command::Space(Space::Manage(spaces::Command::Exec { command, .. })) =
            arguments.command
        else {
            panic!()
        };
        assert_eq!(command, ["ls", "--json", "-l"]);
    }

    #[test]
    fn usage_errors_fit_on_one_line() {
        let Parsed::Invalid { failure, json } = parse("knot space share dev --json") else {
            panic!()
        };
        assert!(json);
        assert_eq!(
            failure.to_string(),
            "the following required arguments were not provided: <USER>; usage: knot space share \
             --json <NAME> <USER>"
        );
    }

    #[test]
    fn everyday_commands_are_those_of_knot_space() {
        let shown = |line: String| match parse(&line) {
            Parsed::Run(arguments) => format!("{arguments:?}"),
            _ => panic!("{line}"),
        };
        for rest in [
            "ls --json",
            "list",
            "create git@git.example:team/shop.git --ref fix --url a.example",
            "open shop",
            "ssh shop -t ls -l",
            "start shop --no-wait",
            "stop a b --copies 2",
            "exec shop --workdir /tmp -- ls --json",
            "exec shop --service db",
            "exec shop --service db -it -- psql",
            "logs shop -f",
        ] {
            assert_eq!(shown(format!("knot {rest}")), shown(format!("knot space {rest}")));
        }
    }

    #[test]
    fn unknown_commands_get_the_nearest_one_of_any_level() {
        for (line, tip) in [
            ("knot stpo shop", "did you mean `knot stop`?"),
            ("knot --json stpo", "did you mean `knot stop`?"),
            ("knot help stpo", "did you mean `knot stop`?"),
            ("knot spaces shwo a", "did you mean `knot space show`?"),
            ("knot temp ls", "did you mean `knot template`?"),
            ("knot port forward shop 80", "did you mean `knot port-forward`?"),
            ("knot host policy", "did you mean `knot host-policy`?"),
            ("knot space take over", "did you mean `knot space take-over`?"),
            ("knot space rename a b", "did you mean `knot space edit NAME --name NEW`?"),
            ("knot restart shop", "did you mean `knot space restart`?"),
            ("knot rebiuld shop", "did you mean `knot space rebuild`?"),
            ("knot share shop", "did you mean `knot space share` or `knot port share`?"),
            ("knot delete template a", "did you mean `knot template delete`?"),
            ("knot space undelete", "did you mean `knot undelete`?"),
            ("knot space cp a b", "did you mean `knot cp`?"),
            ("knot keepers ls", "`knot keepers --help` lists the commands"),
            ("knot frobnicate", "`knot --help` lists the commands"),
            ("knot space frobnicate", "`knot space --help` lists the commands"),
        ] {
            let Parsed::Invalid { failure, .. } = parse(line) else { panic!("{line}") };
            let message = failure.to_string();
            assert!(message.contains(&format!("'; tip: {tip}; usage: ")), "{line}: {message}");
        }
    }
}
