//! The agent: runs inside a space, dials the servers, and serves their requests.
//!
//! It stores nothing that must survive it. It trusts only servers whose keys are in its launch
//! settings, or in a list from a server that it already trusts. Everything runs on one thread, so
//! that the agent uses few resources next to the user's programs.
//!
//! - [`launch`] reads the settings, and [`enrol`] registers the agent's key with its enrolment
//!   secret.
//! - [`links`] decides which servers to connect to, without a socket or a clock. [`agent`] carries
//!   out its decisions through [`link`], and stops within a bounded time.
//! - [`sessions`] serves one stream each: a command, a connection, a listener, files, datagrams, or
//!   a viewer of a terminal. Its `stream` may outlive its connection.
//! - [`process`] starts commands, which [`program`] resolves. [`pty`], [`modes`] and
//!   [`session_leader`] provide a terminal, and [`children`] collects exit statuses. [`profile`]
//!   keeps `PATH` in login shells, and `etc_environment` reads the variables of the machine.
//! - [`addresses`] finds the possible addresses of a server.
//! - [`account`] and [`dns`] look up users and host names without the C library.
//! - [`monitor`] watches the space and reports: [`checks`] schedules health checks, [`probe`] runs
//!   them, [`activity`] records when the space was last used, and [`usage`] measures resource
//!   usage.
//! - [`files`] reads and writes volumes, for backups and moves. A [`helper`] does nothing else.
//! - `system` starts a container whose files outlast a stop, and finds its changes.
//! - [`ownership`] gives new volumes to the image's user, before the space starts.
//! - `image_files` brings the files of a new image into the volumes that hide them.
//! - `trial` tries out an engine from inside a throwaway container.
//! - `supervisor` starts a service again when it ends.
//! - `neighbours` finds the ports of services with addresses of their own, through an `attendant` in each.
//! - `sharers` names the service that listens on a shared address.
//!   `port_numbers` gives each such port a number in the space.
//! - [`forwards`] connects ports of this space to other spaces.
//! - `credentials` asks the servers for tokens and signatures, for `ssh` and for [`git_credential`].
//! - `inside` serves the commands `knot` and `code` in the space, and the editor's extension.
//! - [`log_receiver`] accepts log lines from programs in the space.
//! - [`script`] runs the template's scripts and its main command, with the [`interpreter`] that
//!   they name, and [`output`] logs what they write. [`startup`] tells users who enter how the start
//!   went.
//! - `workspace` clones the space's repository and runs its lifecycle commands, as the `user` that it
//!   names. A `builder` is a helper that does the steps before the space exists.
//! - [`stop`] ends the [`processes`] of the space, after one of the `stop_signals`.

#![forbid(unsafe_code)]

mod accepting;
pub mod account;
pub mod activity;
pub mod addresses;
mod advice;
pub mod agent;
pub mod attendant;
mod authorities;
mod builder;
pub mod checks;
pub mod children;
mod credentials;
mod detached;
mod disk;
pub mod disk_usage;
pub mod dns;
mod editor;
mod engine;
pub mod enrol;
mod etc_environment;
mod family;
pub mod files;
pub mod forwards;
pub mod gate;
pub mod git_credential;
pub mod git_ssh;
pub mod helper;
pub mod hosts;
pub mod image_files;
pub mod inside;
pub mod interpreter;
mod java;
pub mod launch;
pub mod link;
pub mod links;
mod listeners;
pub mod log_receiver;
pub mod modes;
pub mod monitor;
pub mod name_server;
mod neighbours;
mod open_files;
pub mod output;
pub mod ownership;
mod port_numbers;
pub mod probe;
pub mod process;
pub mod processes;
pub mod profile;
pub mod program;
pub mod pty;
mod pulse;
pub mod put_back;
mod reception;
mod revocation;
pub mod script;
mod server_links;
pub mod service_start;
pub mod session_leader;
pub mod sessions;
mod sharers;
pub mod startup;
pub mod stop;
mod stop_signals;
mod stop_warning;
mod stream;
pub mod supervisor;
pub mod system;
mod temporary;
mod time_zone;
mod tree;
pub mod trial;
pub mod usage;
mod user;
mod workspace;

pub use credentials::git_http;

pub use self::workspace::bind_volume;
