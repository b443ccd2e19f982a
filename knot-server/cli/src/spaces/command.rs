//! The subcommands of `knot space`, and the function that each one runs.

use clap::Subcommand;
use knot_api::exec::Open;
use knot_api::{CopySpace, CreateSpace, routes};

use super::arguments::{
    Change, EditSpace, Move, Recover, Repository, Share, Wait, parse_target, parse_variable,
    transfer_timeout,
};
use super::services;
use super::{
    change, change_state, continuation, copy, create, delete, fetch, lifetime, list, open,
    parameters, relocate, repository, review, sharing, show, stop, stops,
};
use crate::context::Context;
use crate::failure::Failure;
use crate::input::{parse_seconds, parse_ttl};
use crate::lasting::Reconnect;
use crate::wait::Goal;
use crate::{diagnostics, exec, logs, ports, ssh, terminal};

const SSH_HELP: &str = "\
Your API token signs you in, and the connection outlives servers, networks and sleep. If a web proxy
blocks WebSockets, knot adds an SSH key to your account instead. For scp, rsync and editors, see
`knot ssh-config`.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a space from a git repository or a template
    Create {
        /// HTTPS or SSH address of a repository to clone, or name of the new space [default: that of the repository]
        #[arg(required_unless_present = "repo", value_name = "URL|NAME")]
        name: Option<String>,
        /// Name or id of its template [default: one that allows the repository]
        #[arg(long, short, value_name = "NAME")]
        template: Option<String>,
        #[command(flatten)]
        repository: Repository,
        /// Start the space, too; the default with a repository
        #[arg(long)]
        start: bool,
        /// Do not start the space
        #[arg(long, conflicts_with = "start")]
        no_start: bool,
        /// Delete the space after this time, such as 2h [default: the template's limit, or never]
        #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
        ttl: Option<u64>,
        /// Server that runs the space [default: chosen automatically]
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
    /// Stop spaces
    Stop {
        /// Names or ids of the spaces
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        #[command(flatten)]
        wait: Wait,
    },
    /// Restart a space with the newest revision of its template, or only one of its services
    Restart {
        #[command(flatten)]
        change: Change,
        /// Restart only this service, with the current secrets; terminals keep running
        #[arg(long, value_name = "NAME")]
        service: Option<String>,
        /// Give the service empty volumes, and set their files aside; whatever else has them restarts too, even the whole space
        #[arg(long, requires = "service")]
        empty_volumes: bool,
    },
    /// List the services of a space, with their states, ports and volumes
    Services {
        /// Name or id of the space
        name: String,
    },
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
    /// Remove the files of a deleted space from its server now, even if no backup has them
    Discard {
        /// Name or id that the space had
        name: String,
    },
    /// Postpone the stop that a space's schedule or maximum uptime requires
    Postpone {
        /// Name or id of the space
        name: String,
        /// How much longer it runs, such as 30m [default: 1h, or as much as its template allows]
        #[arg(long, value_name = "TIME", value_parser = parse_seconds)]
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
    /// Show the work of a confined token: pushes, hosts, written files, commands and the diff
    Review {
        /// Name or id of the space, which may be deleted
        name: String,
        /// Leave out the diff, so that nothing runs in the space
        #[arg(long)]
        no_diff: bool,
        /// Part of each long diff to show
        #[arg(long, value_name = "N", default_value_t = 1, conflicts_with = "no_diff", value_parser = clap::value_parser!(u16).range(1..))]
        part: u16,
    },
    /// Fetch a branch of a space into the clone in this directory, as knot/NAME
    Fetch {
        /// Name or id of the space
        name: String,
        /// Branch to fetch [default: the one that is checked out]
        branch: Option<String>,
        /// Serve as git's connection to the space
        #[arg(long, hide = true, value_name = "PATH")]
        upload_pack: Option<String>,
    },
    /// Make the space of a confined token an ordinary one of yours; the token loses it
    TakeOver {
        /// Name or id of the space
        name: String,
    },
    /// Change a space's names, description, note or dependencies, or correct its repository
    Edit(EditSpace),
    /// Let another user enter a space, start it and stop it
    ///
    /// Until you run `knot space consent`, the space then lacks your secrets and its secret parameters, and cannot reach
    /// your other spaces. If it runs with any of these, the user can enter it only after a restart.
    Share {
        #[command(flatten)]
        share: Share,
        /// Restart the space if the user could not enter it otherwise
        #[arg(long)]
        restart: bool,
        /// Do not ask whether to restart the space; only --restart then does that
        #[arg(long, short)]
        yes: bool,
    },
    /// Stop sharing a space with a user, and restart it if it runs
    Unshare(Share),
    /// Move a space to another server with its files; its current home must be up
    Move(Move),
    /// Continue a space whose home does not answer on another server, from its newest backup
    #[command(mut_arg("timeout", transfer_timeout))]
    Continue {
        #[command(flatten)]
        change: Change,
    },
    /// Recover spaces from their backups after their home was lost; they may still be running there
    Recover(Recover),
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
        /// Run it in this service, with its user, variables and directory; by default a shell
        #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        service: Option<String>,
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
        #[command(flatten)]
        reconnect: Reconnect,
        /// Command and its arguments, after --
        #[arg(
            required_unless_present = "service",
            trailing_var_arg = true,
            value_name = "COMMAND"
        )]
        command: Vec<String>,
    },
    /// Print the log of the container, a service or the provisioning
    Logs {
        /// Name or id of the space
        name: String,
        /// Print the output of this service
        #[arg(long, value_name = "NAME", conflicts_with = "provision")]
        service: Option<String>,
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
    /// Open the editor of a space in your browser, and print its address
    Open {
        /// Name or id of the space
        name: String,
    },
    /// Open a shell or run a command in a space, with OpenSSH
    #[command(after_help = SSH_HELP)]
    Ssh {
        /// Name or id of the space
        name: String,
        /// Options of ssh, and the command [default: a login shell]
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "COMMAND")]
        command: Vec<String>,
    },
    /// Open a login shell in a space; Enter, ~ and . detach from it and leave it running
    Terminal(terminal::Arguments),
    /// List the terminals of a space
    Terminals {
        /// Name or id of the space
        name: String,
    },
}

/// Runs a subcommand. Returns the exit status of a command or terminal in a space, and 0 for all
/// others.
pub(crate) async fn run(context: &Context, command: Command) -> Result<u8, Failure> {
    let result = match command {
        Command::Create {
            name,
            template,
            mut repository,
            start,
            no_start,
            ttl,
            server,
            key,
            parameters,
            wait,
        } => {
            let name = repository::take_address(name, &mut repository, template.is_some())?;
            let repository = repository::request(repository)?;
            let request = CreateSpace {
                name: name.unwrap_or_default(),
                template: template.unwrap_or_default(),
                start: start || (repository.is_some() && !no_start),
                server,
                parameters: parameters.into_iter().collect(),
                repository,
                ttl,
                time_zone: None,
            };
            create(context, request, key, &wait).await
        }
        Command::Copy { name, copy: new, ttl, no_start, key, wait } => {
            let mut request = CopySpace::default();
            (request.name, request.start, request.ttl) = (new, !no_start, ttl);
            copy(context, &name, &request, key, &wait).await
        }
        Command::Parameters { name, set, unset } => parameters(context, &name, set, unset).await,
        Command::Edit(edit) => change::edit(context, edit).await,
        Command::Share { share, restart, yes } => {
            sharing::share(context, share, restart, yes).await
        }
        Command::Unshare(share) => sharing::unshare(context, share).await,
        Command::Move(to) => relocate::move_to(context, to).await,
        Command::Continue { change } => continuation::run(context, &change).await,
        Command::Recover(options) => relocate::recover(context, options).await,
        Command::Ls => list(context).await,
        Command::Show { name } => show(context, &name).await,
        Command::Start { change, with_empty_volumes } => {
            let query = Vec::from_iter(with_empty_volumes.then_some(("empty_volumes", "true")));
            change_state(context, routes::START_SPACE, &query, Goal::Running, &change).await
        }
        Command::Stop { names, wait } => stop(context, names, &wait).await,
        Command::Services { name } => services::list(context, &name).await,
        Command::Restart { change, service: Some(service), empty_volumes } => {
            services::restart(context, &change.name, &service, empty_volumes, &change.wait).await
        }
        Command::Restart { change, service: None, .. } => {
            change_state(context, routes::RESTART_SPACE, &[], Goal::Restarted, &change).await
        }
        Command::Rebuild { change, config } => {
            let query = Vec::from_iter(config.as_deref().map(|path| ("config", path)));
            change_state(context, routes::REBUILD_SPACE, &query, Goal::Restarted, &change).await
        }
        Command::Postpone { name, by } => stops::postpone(context, &name, by).await,
        Command::Extend { name, by, for_ever: _ } => lifetime::extend(context, &name, by).await,
        Command::Review { name, no_diff, part } => {
            review::show(context, &name, no_diff, part).await
        }
        Command::Fetch { name, upload_pack: Some(path), .. } => {
            fetch::upload_pack(context, &name, &path).await
        }
        Command::Fetch { name, branch, .. } => fetch::run(context, &name, branch.as_deref()).await,
        Command::TakeOver { name } => lifetime::take_over(context, &name).await,
        Command::Delete { change, yes } => delete(context, &change, yes).await,
        Command::Discard { name } => crate::undelete::discard(context, &name).await,
        Command::Forward { name, port, to, remove: _ } => {
            ports::forward(context, &name, port, to).await
        }
        Command::Exec {
            name,
            service,
            workdir: directory,
            env: environment,
            interactive: _,
            tty: terminal,
            reconnect,
            command,
        } => {
            let (service, environment) = (service.as_deref(), environment.into_iter().collect());
            let terminal = terminal || (command.is_empty() && crate::tty::is_interactive());
            let open = Open { command, environment, directory, terminal: None, timeout: None };
            let result = match terminal {
                true => exec::run_on_terminal(context, &name, service, open, reconnect).await,
                false => exec::run(context, &name, service, open, reconnect).await,
            };
            return result.map_err(Failure::into_could_not_run);
        }
        Command::Generations { name } => diagnostics::generations(context, &name).await,
        Command::Logs { name, service, provision, generation, previous, follow } => {
            let generation = match previous {
                true => Some(diagnostics::previous(context, &name, provision).await?),
                false => generation,
            };
            let kind = if provision { "provision" } else { "container" };
            let mut query = Vec::from_iter(service.is_none().then_some(("kind", kind)));
            query.extend(generation.as_deref().map(|generation| ("generation", generation)));
            query.extend(follow.then_some(("follow", "true")));
            logs::run(context, &name, service.as_deref(), &query).await
        }
        Command::Agent { name } => diagnostics::agent_command(context, &name).await,
        Command::Usage { name } => diagnostics::usage(context, &name).await,
        Command::Open { name } => open::run(context, &name).await,
        Command::Ssh { name, command } => {
            return ssh::run(context, &name, &command).await.map_err(Failure::into_could_not_run);
        }
        Command::Terminal(arguments) => return terminal::run(context, arguments).await,
        Command::Terminals { name } => terminal::list(context, &name).await,
    };
    result.map(|()| 0)
}
