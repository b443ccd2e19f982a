//! The agent's program as the `ssh` of git and Git LFS, in a space that uses the git gate.
//!
//! It serves each repository of the token through the gate, whichever user and port the address has. git rewrites no
//! such address, so it shows the real one. Any other call goes to the `ssh` that git would have run.
//!
//! The variable `GIT_SSH_COMMAND` selects this program, because npm and Go override `core.sshCommand` unless it is set.

mod http;
mod services;

use std::{
    env,
    ffi::OsString,
    fs::{self, File},
    io::{self, Write as _},
    net::SocketAddr,
    os::{fd::AsFd as _, unix::process::CommandExt as _},
    process::{Command, ExitCode, Stdio},
};

use knot_input::repository::Url;
use serde::{Deserialize, Serialize};
use serde_json::json;

use self::http::Client;

/// The first argument that selects this mode. The file with the settings and the arguments for `ssh` follow.
pub const ARGUMENT: &str = "git-ssh";

/// The content of the file that the running agent writes for this program.
#[derive(Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) gate: SocketAddr,
    /// The addresses that the token names.
    pub(crate) urls: Vec<String>,
    /// The space's own `GIT_SSH_COMMAND`.
    pub(crate) command: Option<String>,
    /// The command to run if neither that variable nor `core.sshCommand` names one.
    pub(crate) default: String,
}

/// The program that git or Git LFS wants to run on the git host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Service {
    Fetch,
    Push,
    /// Prints the address of Git LFS.
    LfsAddress,
    /// Git LFS tries this protocol first, and uses HTTP if it fails.
    LfsOverSsh,
}

/// Serves a call for a repository of the token, and otherwise becomes `ssh`.
pub fn run(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let Some(file) = arguments.next() else { return ExitCode::FAILURE };
    let arguments = Vec::from_iter(arguments);
    let settings = fs::read(file).and_then(|json| Ok(serde_json::from_slice::<Settings>(&json)?));
    let result = match settings {
        Ok(settings) => match find(&settings.urls, &arguments) {
            Some((service, url)) => serve(service, settings.gate, url),
            None => Err(become_ssh(&settings, &arguments)),
        },
        Err(error) => Err(io::Error::other(format!(
            "cannot read the settings of the git gate: {error}; restart the space"
        ))),
    };
    result.unwrap_or_else(|error| {
        let _ = writeln!(io::stderr(), "knot: {error}");
        ExitCode::FAILURE
    })
}

/// Returns the service and the named address that the arguments for `ssh` mean.
fn find<'a>(urls: &'a [String], arguments: &[OsString]) -> Option<(Service, &'a String)> {
    let [.., destination, command] = arguments else { return None };
    let (program, rest) = command.to_str()?.split_once(' ')?;
    // Git LFS adds its operation.
    let (service, path) = match program {
        "git-upload-pack" => (Service::Fetch, rest),
        "git-receive-pack" => (Service::Push, rest),
        "git-lfs-authenticate" => (Service::LfsAddress, rest.rsplit_once(' ')?.0),
        "git-lfs-transfer" => (Service::LfsOverSsh, rest.rsplit_once(' ')?.0),
        _ => return None,
    };
    let path = path.trim_matches('\'').replace(' ', "%20");
    let spelling = match destination.to_str()?.rsplit('@').next()?.trim_matches(['[', ']']) {
        host if host.contains(':') => format!("ssh://[{host}]/{path}"),
        host => format!("ssh://{host}/{path}"),
    };
    Some((service, Url::parse(&spelling).ok()?.find_in_any_case(urls)?))
}

fn serve(service: Service, gate: SocketAddr, url: &str) -> io::Result<ExitCode> {
    let path = format!("/{}", url.replacen("://", "/", 1));
    // The standard library would hold bytes back until a line ends.
    let mut output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let (mut client, mut input) = (Client::new(gate), io::stdin().lock());
    // Other variables can follow, each after a colon.
    let protocol = env::var("GIT_PROTOCOL").unwrap_or_default();
    let is_version_2 = protocol.split(':').any(|one| one == "version=2");
    match service {
        Service::Fetch => {
            services::fetch(&mut client, &path, is_version_2, &mut input, &mut output)?
        }
        Service::Push => services::push(&mut client, &path, &mut input, &mut output)?,
        Service::LfsAddress => {
            let stem = path.strip_suffix(".git").unwrap_or(&path);
            let href = format!("http://{gate}{stem}.git/info/lfs");
            writeln!(output, "{}", json!({"href": href}))?;
        }
        Service::LfsOverSsh => return Ok(ExitCode::FAILURE),
    }
    Ok(ExitCode::SUCCESS)
}

/// Replaces this process with the command that git would have chosen. Returns only if that fails.
fn become_ssh(settings: &Settings, arguments: &[OsString]) -> io::Error {
    let configured = || {
        let mut git = Command::new("git");
        let output = git.args(["config", "core.sshCommand"]).stdin(Stdio::null()).output().ok()?;
        let text = String::from_utf8(output.stdout).ok()?;
        Some(text.trim().to_owned()).filter(|command| !command.is_empty())
    };
    let command = settings.command.clone().or_else(configured);
    let script = format!("{} \"$@\"", command.as_ref().unwrap_or(&settings.default));
    let error = Command::new("/bin/sh").args(["-c", script.as_str(), "ssh"]).args(arguments).exec();
    io::Error::other(format!("cannot run ssh: {error}; add /bin/sh to the space's image"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_repository_of_the_token_leaves_ssh() {
        let urls = ["https://git.example:3000/team/app", "https://github.com/Team/App.git"];
        let urls = Vec::from_iter(urls.into_iter().chain(["http://[::1]/app"]).map(String::from));
        for (line, expected) in [
            ("-p|2222|git@git.example|git-upload-pack '/team/app.git'", Some((Service::Fetch, 0))),
            ("gitea@Git.Example|git-receive-pack 'team/app'", Some((Service::Push, 0))),
            ("github.com|git-lfs-authenticate tEAM/app upload", Some((Service::LfsAddress, 1))),
            ("git@::1|git-lfs-transfer /app.git download", Some((Service::LfsOverSsh, 2))),
            ("git@git.example|git-upload-pack 'team/app-docs'", None),
            ("git@git.example|git-upload-pack 'Team/App/'", Some((Service::Fetch, 0))),
            ("git@other.example|git-upload-pack 'team/app'", None),
            ("git@git.example|git-upload-archive 'team/app'", None),
            ("-G|git@git.example", None),
        ] {
            let arguments = Vec::from_iter(line.split('|').map(OsString::from));
            let expected = expected.map(|(service, n): (Service, usize)| (service, &urls[n]));
            assert_eq!(find(&urls, &arguments), expected, "{line}");
        }
    }
}
