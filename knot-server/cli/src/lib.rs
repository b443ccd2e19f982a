//! The `knot` command, a client of the HTTP API.
//!
//! It prints results to stdout and everything else to stderr. The exit code tells the kind of
//! failure: see the module `failure`.
//!
//! The module `arguments` parses the command line. Each command has its own module, which gets the
//! configuration and a client from `context`.

use std::io::Write;
use std::process::ExitCode;

use serde_json::json;

use self::arguments::{Arguments, Command, Parsed, Server, Space};
use self::context::Context;
use self::failure::Failure;
pub use self::invitations::invitation_table;

// First, so that its macros replace those of the standard library in all other modules.
#[macro_use]
pub mod printing;

mod access;
mod acknowledgements;
mod activity;
mod address;
mod arguments;
mod authorities;
mod backups;
mod byte_stream;
mod carrier;
mod causality;
mod client;
mod colours_only;
mod command_stream;
mod config;
mod context;
mod continuation;
mod cp;
mod create;
mod credentials;
pub mod describe;
mod diagnostics;
mod download;
mod editor;
mod endpoints;
mod ensure_running;
mod escape;
mod events;
mod exec;
mod exit_status;
mod failure;
mod groups;
pub mod help;
mod host_policy;
mod input;
mod inside;
mod invitations;
mod keepers;
mod keys;
mod lasting;
mod limits;
mod listings;
mod login;
mod logs;
mod mcp;
mod mistyped;
mod moment;
mod notifications;
mod offers;
mod output;
mod password;
mod port_forward;
mod ports;
mod progress;
mod prompt;
mod providers;
mod roles;
mod secrets;
mod sessions;
mod silent;
mod socket;
mod spaces;
mod ssh;
mod ssh_config;
mod ssh_dial;
mod ssh_proxy;
mod templates;
mod terminal;
mod termination;
mod text;
mod time;
mod tokens;
mod tty;
mod undelete;
mod update;
mod users;
mod variables;
pub mod version;
mod volumes;
mod wait;
mod websocket;
mod write_policy;

pub use arguments::{HELP, definition};
pub use colours_only::with_colours_only;
pub use text::plain_table;

/// Runs the command that the program's arguments name, and returns its exit code.
pub fn main() -> ExitCode {
    if lasting::orphans::serve_if_asked() {
        return ExitCode::SUCCESS;
    }
    inside::hand_over();
    let arguments = match arguments::parse(std::env::args_os()) {
        Parsed::Run(arguments) => arguments,
        Parsed::Help(text) => return finish(output::print(&text).map(|()| 0), false),
        Parsed::Incomplete(help) => {
            let _ = std::io::stderr().write_all(help.as_bytes());
            return ExitCode::from(failure::Exit::Usage as u8);
        }
        Parsed::Invalid { failure, json } => return finish(Err(failure), json),
    };
    let json = arguments.global.json;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => {
            return finish(
                Err(Failure::local(format!("cannot start the async runtime: {error}"))),
                json,
            );
        }
    };
    let result = runtime.block_on(async {
        // The remaining tasks need the runtime when they are dropped.
        let tasks = tokio::task::LocalSet::new();
        tasks.run_until(Box::pin(run(*arguments))).await
    });
    // A thread may still be blocked reading stdin or the terminal.
    runtime.shutdown_background();
    finish(result, json)
}

/// Runs one command. Returns its exit status for `exec` and `terminal`, and 0 for all others.
async fn run(arguments: Arguments) -> Result<u8, Failure> {
    let context = Context::new(arguments.global)?;
    // This command suggests names from its own list.
    let is_undelete = matches!(arguments.command, Command::Undelete(_));
    match dispatch(&context, arguments.command).await {
        Err(failure) if !is_undelete => {
            let failure = continuation::add_to(&context, failure).await;
            Err(mistyped::add_to(&context, failure).await)
        }
        status => status,
    }
}

async fn dispatch(context: &Context, command: Command) -> Result<u8, Failure> {
    let result = match command {
        Command::Login(login) => login::sign_in(context, login).await,
        Command::Logout(logout) => login::sign_out(context, logout).await,
        Command::Whoami => listings::whoami(context).await,
        Command::Password => password::change(context).await,
        Command::Session(sessions) => sessions::run(context, sessions).await,
        Command::Token(command) => tokens::run(context, command).await,
        Command::TimeZone { zone } => listings::time_zone(context, zone).await,
        Command::Git(git) => secrets::git(context, git).await,
        Command::Secret(command) => secrets::run(context, command).await,
        Command::Template(command) => templates::run(context, command).await,
        Command::Space(Space::Manage(command)) => return spaces::run(context, command).await,
        Command::Space(Space::Offer(command)) => offers::run(context, command).await,
        Command::Space(Space::Consent(command)) => secrets::consent(context, command).await,
        Command::Variable(command) => variables::run(context, command).await,
        Command::User(command) => users::run(context, command).await,
        Command::Group(command) => groups::run(context, command).await,
        Command::Role(command) => roles::run(context, command).await,
        Command::Limits(own) => limits::run(context, own).await,
        Command::HostPolicy(command) => host_policy::run(context, command).await,
        Command::Editor(command) => editor::run(context, command).await,
        Command::Activity(options) => activity::run(context, options).await,
        Command::Undelete(options) => undelete::run(context, options).await,
        Command::Channel(command) => notifications::run(context, command).await,
        Command::Notify(notify) => notifications::notify(context, notify).await,
        Command::Key(command) => keys::run(context, command).await,
        Command::Authority(command) => authorities::run(context, command).await,
        Command::Provider(command) => providers::run(context, command).await,
        Command::SshConfig(options) => ssh_config::run(context, options).await,
        Command::SshDial(options) => ssh_dial::run(context, options).await,
        Command::SshProxy(options) => Box::pin(ssh_proxy::run(context, options)).await,
        Command::Backup(command) => backups::run(context, command).await,
        Command::Keepers { command } => keepers::run(context, command).await,
        Command::Volume(command) => volumes::run(context, command).await,
        Command::Cp(options) => cp::run(context, options).await,
        Command::Rm(options) => cp::remove::run(context, options).await,
        Command::Mcp(options) => mcp::run(context, options).await,
        Command::Port(command) => ports::run(context, command).await,
        Command::PortForward(options) => port_forward::run(context, options).await,
        Command::Server(Server::Ls) => listings::servers(context).await,
        Command::Server(Server::Invitations) => invitations::list(context).await,
        Command::Server(Server::Revoke { invitation }) => {
            invitations::revoke(context, invitation).await
        }
        Command::Server(Server::WritePolicy { number }) => write_policy::run(context, number).await,
        Command::Describe(command) => {
            command.run(definition()).map_err(Failure::local).and_then(|text| output::print(&text))
        }
        Command::Version => {
            let fields = json!({ "version": env!("CARGO_PKG_VERSION"), "commit": version::COMMIT });
            context.output.show(&fields, |_| format!("knot {}\n", version::TEXT))
        }
    };
    result.map(|()| 0)
}

fn finish(result: Result<u8, Failure>, json: bool) -> ExitCode {
    match result {
        Ok(status) => ExitCode::from(status),
        Err(failure) => {
            failure.report(json);
            ExitCode::from(failure.exit() as u8)
        }
    }
}
