//! Prepares a new process for its command: makes it the leader of a new POSIX session, as `sshd`
//! does, and lets the kernel kill it before the agent if memory runs out.
//!
//! Only the process itself can leave its old session and acquire a controlling terminal, between
//! fork and exec. Code that runs there is unsafe in Rust. So the agent starts a second copy of
//! itself with [`ARGUMENT`], which does all this and then becomes the command.

use std::{
    ffi::{OsStr, OsString},
    fs, io,
    os::unix::process::CommandExt as _,
    process::{Command, ExitCode, Stdio},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use knot_protocol::agent::files::OWN_PROGRAM;
use rustix::{
    process::{ioctl_tiocsctty, setsid},
    stdio::stdin,
    termios::isatty,
};

use crate::{family, open_files, program::Program, user};

/// The first argument that selects this mode. The program's file, name and arguments follow.
pub const ARGUMENT: &str = "session-leader";

/// The kernel adds this many thousandths of the memory limit to the size of a process, and kills the
/// largest one. So with the maximum, the agent is always the smallest.
const OOM_SCORE: &str = "1000";
/// The containers of an engine inside the space have the score 0. With the maximum, the kernel would kill all other
/// processes before the one that has filled the memory.
const OOM_SCORE_BESIDE_ENGINE: &str = "50";
/// The argument before the program's file that says that the space has such an engine.
const BESIDE_ENGINE: &str = "--beside-engine";
/// The argument after that one, which the program's soft limit of open files follows.
const OPEN_FILES: &str = "--open-files";

static HAS_ENGINE: AtomicBool = AtomicBool::new(false);

/// Gives all later commands the score for a space with an engine.
pub(crate) fn expect_engine() {
    HAS_ENGINE.store(true, Relaxed);
}

/// The exit statuses with which shells report a missing or unusable program.
const NOT_FOUND: u8 = 127;
const CANNOT_RUN: u8 = 126;

/// Creates a command that becomes `program`, as the leader of a new session.
pub fn command(program: &Program) -> Command {
    let mut command = Command::new(OWN_PROGRAM);
    command
        .arg0("knot-agent")
        .arg(ARGUMENT)
        .args(HAS_ENGINE.load(Relaxed).then_some(BESIDE_ENGINE))
        .args(
            open_files::of_programs()
                .into_iter()
                .flat_map(|limit| [OPEN_FILES.to_owned(), limit.to_string()]),
        )
        .arg(&program.file)
        .arg(&program.name)
        .args(&program.arguments);
    command
}

/// Starts a new session, on the terminal at stdin if there is one, and becomes the command.
///
/// Returns only if that failed, after it has printed the reason on stderr.
pub fn run(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let mut arguments = arguments.peekable();
    let score = arguments.next_if_eq(BESIDE_ENGINE).map_or(OOM_SCORE, |_| OOM_SCORE_BESIDE_ENGINE);
    let limit = arguments.next_if_eq(OPEN_FILES).and_then(|_| arguments.next());
    if let Some(limit) = limit.and_then(|limit| limit.to_str()?.parse().ok()) {
        open_files::set(limit);
    }
    let (Some(file), Some(name)) = (arguments.next(), arguments.next()) else {
        return failed(OsStr::new(ARGUMENT), &io::ErrorKind::InvalidInput.into());
    };
    let session =
        setsid().and_then(|_| if isatty(stdin()) { ioctl_tiocsctty(stdin()) } else { Ok(()) });
    if let Err(error) = session {
        return failed(&file, &error.into());
    }
    // A sandbox may forbid this. The command is then as likely to be killed as before.
    let _ = fs::write("/proc/self/oom_score_adj", score);
    family::assume_mark();
    if let Err(error) = user::assume() {
        return failed(&file, &error);
    }
    let error = Command::new(&file)
        .env_remove(user::IDS_VARIABLE)
        .env_remove(family::MARK_VARIABLE)
        .arg0(name)
        .args(arguments)
        .stdin(Stdio::inherit())
        .stdout(Stdio::inherit())
        .stderr(Stdio::inherit())
        .exec();
    failed(&file, &error)
}

fn failed(file: &OsStr, error: &io::Error) -> ExitCode {
    eprintln!("knot-agent: cannot run {}: {error}", file.to_string_lossy());
    ExitCode::from(if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { CANNOT_RUN })
}
