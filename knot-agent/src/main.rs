//! The `knot-agent` program: arguments, logging and the async runtime around the library.

use std::{
    env,
    io::{self, Write as _},
    process::ExitCode,
    time::Duration,
};

use knot_agent::{
    addresses, agent, attendant, bind_volume, disk_usage, gate, git_credential, git_http, git_ssh,
    hosts, image_files, inside, launch, launch::Settings, name_server, ownership, probe, put_back,
    service_start, session_leader, sessions, supervisor, system, trial,
};
use knot_protocol::agent::SESSION_VARIABLE;
use tracing_subscriber::{
    filter::{LevelFilter, Targets},
    layer::SubscriberExt as _,
    util::SubscriberInitExt as _,
};

/// Environment variable with the log filter, such as `debug` or `knot_agent=trace`.
const LOG_VARIABLE: &str = "KNOT_LOG";

/// Exit status for invalid arguments or settings, which a restart would not fix.
const EXIT_USAGE: u8 = 2;

/// How long the exit waits for blocking tasks, such as a disk usage scan, or a write to a log that
/// nobody reads.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a thread for blocking tasks stays without work. At the space's limit of processes no new one
/// can start, and tokio panics if there is none. So this outlasts a long stall between two measurements.
const THREAD_KEEP_ALIVE: Duration = Duration::from_secs(300);

fn main() -> ExitCode {
    if let Some(status) = inside::run().or_else(git_http::run) {
        return status;
    }
    let mut arguments = env::args_os().skip(1);
    match arguments.next() {
        None => {}
        Some(first) if first == "--version" => {
            writeln!(io::stdout(), "knot-agent {}", env!("CARGO_PKG_VERSION")).ok();
            return ExitCode::SUCCESS;
        }
        Some(first) if first == session_leader::ARGUMENT => return session_leader::run(arguments),
        Some(first) if first == sessions::SFTP_ARGUMENT => return sessions::serve_sftp(),
        Some(first) if first == system::SERVE_COMMAND => return sessions::serve_command(arguments),
        Some(first) if first == git_credential::ARGUMENT => return git_credential::run(arguments),
        Some(first) if first == git_ssh::ARGUMENT => return git_ssh::run(arguments),
        Some(first) if first == addresses::STORE => return addresses::store(arguments),
        Some(first) if first == disk_usage::ARGUMENT => return disk_usage::run(arguments),
        Some(first) if first == put_back::PUT_BACK => return put_back::run(arguments),
        Some(first) if first == put_back::SHOW_FILE => return put_back::show(arguments),
        Some(first) if first == trial::ARGUMENT => return trial::run(arguments),
        Some(first) if first == gate::ARGUMENT => return gate::run(),
        Some(first) if first == gate::TUNNEL => return gate::tunnel(arguments),
        Some(first) if first == hosts::SET_HOSTS => return hosts::set(arguments),
        Some(first) if first == hosts::ADD_HOSTS => return hosts::add_all(arguments),
        Some(first) if first == attendant::ARGUMENT => return attendant::run(arguments),
        Some(first) if first == attendant::SHARER => return attendant::run_in_sharer(arguments),
        Some(first) if first == name_server::ARGUMENT => return name_server::run(arguments),
        Some(first) if first == probe::ARGUMENT => return probe::check_service(arguments),
        Some(first) if first == system::ENTER => return system::enter(),
        Some(first) if first == system::JOB => return system::carry_out(arguments),
        Some(first) if first == system::MEASURE => return system::measure(),
        Some(first) if first == service_start::BEGIN_SERVICE => {
            return service_start::run(arguments);
        }
        Some(first) if first == supervisor::SUPERVISE => return supervisor::run(arguments),
        Some(first) if first == bind_volume::ARGUMENT => return bind_volume::run(arguments),
        Some(first) if first == image_files::UPDATE_VOLUME => return image_files::run(arguments),
        Some(first) if first == ownership::SHOW_USER => return ownership::show_user(arguments),
        Some(first) if first == ownership::GIVE_VOLUMES => {
            return ownership::give_volumes(arguments);
        }
        Some(first) => {
            writeln!(
                io::stderr(),
                "knot-agent: unknown argument {first:?}: expected none or --version"
            )
            .ok();
            return ExitCode::from(EXIT_USAGE);
        }
    }
    if env::var_os(SESSION_VARIABLE).is_some() {
        // This fails only for the leader of a process group, which the server has not started.
        rustix::process::setsid().ok();
    }
    let settings = match Settings::from_environment(launch::variables()) {
        Ok(settings) => settings,
        Err(error) => {
            writeln!(io::stderr(), "knot-agent: {error}").ok();
            return ExitCode::from(EXIT_USAGE);
        }
    };
    // A local server may have inherited open descriptors. Commands must not get them.
    close_fds::set_fds_cloexec(3, &[]);
    start_log();
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().thread_keep_alive(THREAD_KEEP_ALIVE).build();
    let result = match runtime {
        Ok(runtime) => {
            let result = runtime.block_on(agent::run(settings));
            runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
            result
        }
        Err(error) => Err(agent::Error::Runtime(error)),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            writeln!(io::stderr(), "knot-agent: {error}").ok();
            ExitCode::FAILURE
        }
    }
}

/// Logs to stderr, which container engines store as the container's log.
fn start_log() {
    let configured = env::var(LOG_VARIABLE).ok().and_then(|text| text.parse::<Targets>().ok());
    let filter = configured.unwrap_or_else(|| Targets::new().with_default(LevelFilter::INFO));
    // Users read these lines between the output of their programs.
    let lines = tracing_subscriber::fmt::layer()
        .with_ansi(false)
        .with_target(false)
        .with_writer(io::stderr);
    tracing_subscriber::registry().with(lines).with(filter).init();
}
