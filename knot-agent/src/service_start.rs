//! Begins each run of a service with a supervisor or its own address, and then becomes the service's program.
//!
//! At each start, an engine writes the `/etc/hosts` that the container was created with. In a later run, those addresses
//! are out of date, and programs such as nginx read them only once. The service's user may be unable to change the
//! file, so this process waits until the `attendant` has. Only root can start the `name_server`, so other users wait for
//! the attendant in each run that needs one.

use std::{
    env,
    ffi::{OsStr, OsString},
    io::{self, Write as _},
    os::unix::process::CommandExt as _,
    path::Path,
    process::{Command, ExitCode},
    thread::sleep,
    time::{Duration, Instant},
};

pub use knot_protocol::agent::workspace::BEGIN_SERVICE;
use knot_protocol::agent::{
    system::START_LINE,
    workspace::{CANNOT_RUN, NAME_SERVER_VARIABLE, RESTARTED_PATH},
};

use rustix::process::geteuid;

use crate::{
    hosts, name_server,
    program::{find_in, is_executable},
};

/// How long the home may take to start the attendant. It first starts the other services that can begin at the same time.
const HOSTS_LIMIT: Duration = Duration::from_secs(30);
/// How often to check for that.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Carries out [`BEGIN_SERVICE`]. Returns only if the program cannot run.
pub fn run(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let (name, program) =
        (arguments.next().unwrap_or_default(), arguments.next().unwrap_or_default());
    let has_run = Path::new(RESTARTED_PATH).exists();
    if has_run {
        io::stderr().write_all(START_LINE.as_bytes()).ok();
    }
    let mut awaits_attendant = has_run;
    match name_server::is_wanted() {
        true if geteuid().is_root() => name_server::start_apart(),
        is_wanted => awaits_attendant |= is_wanted,
    }
    // The home takes a service that still runs after it has got its names for one that has started.
    if awaits_attendant && exists(&program) {
        wait_for_address(&name.to_string_lossy());
    }
    let error = Command::new(&program).args(arguments).env_remove(NAME_SERVER_VARIABLE).exec();
    writeln!(io::stderr(), "knot-agent: cannot run `{}`: {error}", program.display()).ok();
    ExitCode::from(CANNOT_RUN)
}

/// Returns whether a program exists, or else `PATH` cannot tell.
fn exists(program: &OsStr) -> bool {
    if program.as_encoded_bytes().contains(&b'/') {
        return is_executable(Path::new(program));
    }
    env::var_os("PATH").is_none_or(|path| find_in(env::split_paths(&path), program).is_some())
}

/// Waits while the service's own name has the unspecified address. The attendant changes all names at once.
#[allow(clippy::disallowed_methods, reason = "it polls for a condition, and needs no runtime")]
fn wait_for_address(name: &str) {
    let began = Instant::now();
    while hosts::address_of(name).is_some_and(|address| address.is_unspecified())
        && began.elapsed() < HOSTS_LIMIT
    {
        sleep(POLL_INTERVAL);
    }
}
