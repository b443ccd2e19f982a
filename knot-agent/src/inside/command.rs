//! The agent's program under the names of the commands in a space. Most pass one request to the running agent.

use std::{
    env,
    ffi::OsString,
    fs,
    io::{self, BufRead as _, BufReader, Write as _},
    os::unix::{net::UnixStream, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use super::{
    SOCKET, browser, code, delivery,
    messages::{Outcome, Request},
    open,
};
use crate::program::{
    is_executable,
    own_commands::{BROWSER, EDITOR, SOCKET_VARIABLE},
};

/// The names of the commands. `knot-space` is `knot`, for spaces that have the full command too.
pub(super) const NAMES: [&str; 6] = ["knot", "knot-space", "code", EDITOR, BROWSER, "xdg-open"];
const EXIT_USAGE: u8 = 2;
const KNOT_HELP: &str = "Usage: knot [COMMAND]

  status                Show this space, its next stop and its problems
  ports                 List the ports that programs listen on
  postpone [--by TIME]  Postpone the next stop, for example by 30m or 2h [default: 1h]

For anything else, use the space's page.";

/// The action that the arguments select.
enum Call<'a> {
    Ask(Request),
    Open(&'a str),
    Offer(&'a str),
    Deliver(&'a str),
}

/// Runs the command that the program was called as. Returns `None` for any other name.
pub fn run() -> Option<ExitCode> {
    let mut arguments = env::args_os();
    let called = PathBuf::from(arguments.next()?);
    let name = NAMES.into_iter().find(|name| called.ends_with(name))?;
    let fail = |why: &str, status: u8| {
        writeln!(io::stderr(), "{name}: {why}").ok();
        Some(ExitCode::from(status))
    };
    if let Some(other) = shadowed(name) {
        let error = Command::new(&other).args(arguments).exec();
        return fail(&format!("cannot run {}: {error}", other.display()), 126);
    }
    let Ok(words) = arguments.map(OsString::into_string).collect::<Result<Vec<_>, _>>() else {
        return fail("an argument is not valid UTF-8", EXIT_USAGE);
    };
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    let invalid = || "invalid arguments".to_owned();
    let (help, call) = match name {
        "code" | EDITOR => {
            let task = code::parse(&words, name == EDITOR);
            (code::HELP, task.map(Request::Editor).map(Call::Ask))
        }
        "xdg-open" | BROWSER => (browser::HELP, parse_browser(&words).ok_or_else(invalid)),
        _ => (KNOT_HELP, parse_knot(&words).map(Call::Ask).ok_or_else(invalid)),
    };
    let outcome = match (words.as_slice(), call) {
        ([.., "-h" | "--help"], _) | (["help"], Ok(Call::Ask(Request::Other))) => {
            Ok(help.to_owned())
        }
        (["--version"], _) => Ok(format!("knot-agent {}", env!("CARGO_PKG_VERSION"))),
        (_, Err(why)) => return fail(&format!("{why}\n\n{help}"), EXIT_USAGE),
        (_, Ok(Call::Offer(address))) => {
            browser::offer(address, |task| ask(&Request::Editor(task)).is_ok())
        }
        (_, Ok(Call::Deliver(address))) => delivery::deliver(address),
        (_, Ok(Call::Open(file))) => open::task(file).and_then(|task| ask(&Request::Editor(task))),
        (_, Ok(Call::Ask(request))) => ask(&request),
    };
    match outcome {
        Ok(text) if text.is_empty() => {}
        Ok(text) => drop(writeln!(io::stdout(), "{text}")),
        Err(why) => return fail(&why, 1),
    }
    Some(ExitCode::SUCCESS)
}

/// Finds a program of this name after the agent's in `PATH`. An earlier one may be a wrapper that has called this one.
fn shadowed(name: &str) -> Option<PathBuf> {
    let all: Vec<_> = env::split_paths(&env::var_os("PATH")?).collect();
    let own = all.iter().rposition(|directory| directory.join(SOCKET).exists())?;
    let (earlier, later) = all.split_at_checked(own + 1)?;
    let later = later.iter().filter(|directory| !earlier.contains(directory));
    let is_other = |file: &Path| fs::canonicalize(file).ok() != env::current_exe().ok();
    later.map(|directory| directory.join(name)).find(|file| is_executable(file) && is_other(file))
}

fn parse_knot(words: &[&str]) -> Option<Request> {
    let by = |time: &str| Some(Request::Postpone { minutes: Some(minutes(time)?) });
    match words {
        [] | ["status"] => Some(Request::Status),
        ["ports"] => Some(Request::Ports),
        ["postpone"] => Some(Request::Postpone { minutes: None }),
        ["postpone", "--by", time] => by(time),
        ["postpone", option] => by(option.strip_prefix("--by=")?),
        ["status" | "ports" | "postpone", ..] => None,
        _ => Some(Request::Other),
    }
}

/// Parses a duration, and rounds it up to minutes.
fn minutes(time: &str) -> Option<u32> {
    let seconds = knot_input::duration::parse_seconds(time).ok()?;
    u32::try_from(seconds.div_ceil(60)).ok().filter(|minutes| *minutes > 0)
}

/// The `xdg-open` of xdg-utils passes files to `$BROWSER` too.
fn parse_browser<'a>(words: &[&'a str]) -> Option<Call<'a>> {
    match *words {
        ["--deliver", address] => Some(Call::Deliver(address)),
        [option] if option.starts_with('-') => None,
        [file] if open::is_file(file) => Some(Call::Open(file)),
        [address] => Some(Call::Offer(address)),
        _ => None,
    }
}

fn ask(request: &Request) -> Outcome {
    exchange(request).unwrap_or_else(|error| {
        Err(format!(
            "cannot reach the agent: {error}; run this as the space's user, or restart the space"
        ))
    })
}

fn exchange(request: &Request) -> io::Result<Outcome> {
    let unset = || io::Error::other(format!("{SOCKET_VARIABLE} is not set"));
    let mut stream = UnixStream::connect(env::var_os(SOCKET_VARIABLE).ok_or_else(unset)?)?;
    writeln!(stream, "{}", serde_json::to_string(request)?)?;
    let mut reply = String::new();
    BufReader::new(stream).read_line(&mut reply)?;
    Ok(serde_json::from_str(&reply)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_any_usual_spelling() {
        assert_eq!(["30m", "1d", "1.5 hours", "5s"].map(minutes), [30, 1_440, 90, 1].map(Some));
        assert_eq!(["", "30", "0m", "99999999h"].map(minutes), [None; 4]);
    }
}
