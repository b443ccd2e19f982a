//! The agent's program as git's HTTP transport, in a space that uses the git gate.
//!
//! git's configuration can rewrite only the spellings that it lists. So this program replaces a few of git's own ones. It
//! runs the real transport with the gate's address for a repository of the token, and unchanged for any other one.
//!
//! `GIT_EXEC_PATH` is `OWN:REAL`, where `OWN` has the links to this program and `REAL` is git's own directory. git puts
//! that text first in `PATH`, and so searches both. Scripts use it as one path, which leads to `REAL`, because the name
//! `OWN:` is a link to `/`. No list of git's files exists, so git finds each one as soon as a package installs it.

use std::{
    collections::BTreeMap,
    env,
    ffi::OsString,
    fs,
    io::{self, Write as _},
    net::SocketAddr,
    os::unix::{ffi::OsStringExt as _, fs::symlink, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use serde::{Deserialize, Serialize};

use super::{
    directory::{Directory, for_shell},
    git_gate,
};
use crate::program::{find_in, is_executable};

/// Environment variable with the directory of git's programs. git puts it first in the `PATH` of its children.
pub(super) const VARIABLE: &str = "GIT_EXEC_PATH";
/// Environment variable with settings that override all files, for all versions of git.
pub(super) const PARAMETERS_VARIABLE: &str = "GIT_CONFIG_PARAMETERS";
/// Environment variable with the path of git's system configuration, since git 2.32.
pub(super) const SYSTEM_VARIABLE: &str = "GIT_CONFIG_SYSTEM";
/// The name of that configuration in the agent's directory.
pub(super) const LISTED: &str = "gitconfig";
/// The name of a copy without the [list of spellings](git_gate::rewrites).
pub(super) const UNLISTED: &str = "gitconfig-unlisted";
/// Each git must run itself for its subcommands, and Git LFS learns the addresses of remotes from git.
const GIT: &str = "git";
const HELPER: &str = "git-remote-http";
const HELPERS: [&str; 2] = [HELPER, "git-remote-https"];
/// The commands that git has as scripts. A git in another place than `REAL` finds its own ones through this program.
const SCRIPTS: [&str; 8] = [
    "git-bisect",
    "git-difftool--helper",
    "git-filter-branch",
    "git-merge-octopus",
    "git-merge-resolve",
    "git-mergetool",
    "git-request-pull",
    "git-submodule",
];
/// The name of `OWN`.
const DIRECTORY: &str = "git-core";
/// The file in that directory with the [`Settings`].
const SETTINGS: &str = "knot-gate.json";
/// The places of git's programs below its prefix.
const EXEC_PATHS: [&str; 4] = ["libexec/git-core", "lib/git-core", "libexec/git", "lib/git"];
/// The databases of package managers, each with the place where its packages install git's programs.
const PACKAGED: [(&str, &str); 3] = [
    ("/var/lib/dpkg", "/usr/lib/git-core"),
    ("/var/lib/pacman", "/usr/lib/git-core"),
    ("/var/lib/zypp", "/usr/libexec/git"),
];
/// That place for all other package managers.
const USUAL_PLACE: &str = "/usr/libexec/git-core";

#[derive(Serialize, Deserialize)]
struct Settings {
    gate: SocketAddr,
    /// The addresses that the token names.
    urls: Vec<String>,
}

/// Returns the names of this program.
fn names() -> impl Iterator<Item = &'static str> {
    [GIT].into_iter().chain(HELPERS).chain(SCRIPTS)
}

/// Creates the links to this program, and returns the value of [`VARIABLE`]. `path` is the space's `PATH`.
pub(super) fn install(
    directory: &Directory,
    path: &[PathBuf],
    gate: SocketAddr,
    urls: &[String],
) -> io::Result<OsString> {
    let own = directory.add(DIRECTORY)?;
    symlink("/", own.with_file_name(format!("{DIRECTORY}:")))?;
    let settings = serde_json::to_string(&Settings { gate, urls: urls.to_vec() })?;
    directory.write(&format!("{DIRECTORY}/{SETTINGS}"), &settings)?;
    for name in names() {
        directory.link_agent(&format!("{DIRECTORY}/{name}"))?;
    }
    env::join_paths([own, real_directory(path)]).map_err(io::Error::other)
}

/// Returns the directory with the programs of the first git in `path`, or else the one that a package would create.
///
/// It runs no program: the agent may be root, and the space's user may own these directories.
fn real_directory(path: &[PathBuf]) -> PathBuf {
    let installed = path.iter().find_map(|bin| {
        let git = bin.join(GIT).canonicalize().ok()?;
        let prefix = git.parent()?.parent()?;
        let mut places = EXEC_PATHS.into_iter().map(|place| prefix.join(place));
        places.find(|place| is_executable(&place.join(HELPER)))
    });
    installed.unwrap_or_else(|| {
        let packaged = PACKAGED.into_iter().find(|(database, _)| Path::new(database).is_dir());
        PathBuf::from(packaged.map_or(USUAL_PLACE, |(_, place)| place))
    })
}

/// Becomes the program of git that this one was called as. Returns `None` for any other name.
pub fn run() -> Option<ExitCode> {
    let mut arguments = env::args_os();
    let called = PathBuf::from(arguments.next()?);
    let name = names().find(|name| called.ends_with(name))?;
    let error = match command(name, &called, arguments.collect()) {
        Ok(mut command) => command.exec(),
        Err(error) => error,
    };
    let _ = writeln!(
        io::stderr(),
        "knot: cannot run {name}: {error}; install git again, or restart the space"
    );
    Some(ExitCode::FAILURE)
}

/// Returns the command for the real program with this name.
fn command(name: &str, called: &Path, mut arguments: Vec<OsString>) -> io::Result<Command> {
    let mut path = Vec::from_iter(env::split_paths(&env::var_os("PATH").unwrap_or_default()));
    // A shell passes only the program's name.
    let mut places = called.parent().into_iter().chain(path.iter().map(PathBuf::as_path));
    let own = places.find(|at| at.is_absolute() && is_own(at));
    let own = own.ok_or_else(|| missing(SETTINGS))?.to_owned();
    let Settings { gate, urls } =
        serde_json::from_slice::<Settings>(&fs::read(own.join(SETTINGS))?)?;
    let git = calling_git().map_or_else(|| find(GIT, &path), Ok)?;
    if name == GIT {
        let mut command = Command::new(&git);
        if arguments.first().is_some_and(|first| first == "config")
            && let Some(of_lfs) = calling_lfs()
        {
            let settings = lfs_settings(gate, &urls, &remotes(&git)?, &of_lfs);
            command.env(PARAMETERS_VARIABLE, parameters(&settings));
        }
        // `git pull` names the address of its fetch in the message of a merge. This program is the transport anyway.
        if arguments.first().is_some_and(|first| first == "fetch")
            && env::var_os(SYSTEM_VARIABLE).is_some_and(|file| own.with_file_name(LISTED) == file)
        {
            command.env(SYSTEM_VARIABLE, own.with_file_name(UNLISTED));
        }
        command.args(arguments);
        return Ok(command);
    }
    let both = [own, exec_path(&git)?];
    path = [both.as_slice(), path.as_slice()].concat();
    let mut command = Command::new(find(name, &path)?);
    if SCRIPTS.contains(&name) {
        command.env(VARIABLE, env::join_paths(both).map_err(io::Error::other)?);
        command.env("PATH", env::join_paths(path).map_err(io::Error::other)?);
    } else if let Some(address) = arguments.get_mut(1)
        && let Some(gated) = address.to_str().and_then(|text| git_gate::gated(&urls, gate, text))
    {
        // The remote's name comes before its address.
        *address = gated.into();
    }
    command.args(arguments);
    Ok(command)
}

/// Returns whether a directory has the links to this program.
fn is_own(directory: &Path) -> bool {
    directory.join(SETTINGS).exists()
}

/// Returns the first program with this name in `path` that is not this one.
fn find(name: &str, path: &[PathBuf]) -> io::Result<PathBuf> {
    let others = path.iter().filter(|at| at.is_absolute() && !is_own(at));
    find_in(others, name).ok_or_else(|| missing(name))
}

fn missing(name: &str) -> io::Error {
    io::Error::other(format!("no directory of PATH has {name}"))
}

/// Returns the directory of the parent process in `/proc`.
fn parent() -> Option<PathBuf> {
    // `/proc` can belong to another namespace than the result of `getppid`.
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let id = status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim();
    Some(Path::new("/proc").join(id))
}

/// Returns the git that the parent process belongs to, if that process is git or its HTTP transport.
fn calling_git() -> Option<PathBuf> {
    let program = fs::read_link(parent()?.join("exe")).ok()?;
    let name = program.file_name()?.to_str()?;
    let is_git = name == GIT || name.starts_with(HELPER);
    Some(program.with_file_name(GIT)).filter(|git| is_git && is_executable(git))
}

/// Returns the arguments of the parent process, if that process is Git LFS.
fn calling_lfs() -> Option<Vec<String>> {
    let line = fs::read(parent()?.join("cmdline")).ok()?;
    let line = String::from_utf8_lossy(&line);
    let (program, arguments) = line.split_once('\0')?;
    let is_lfs = Path::new(program).ends_with("git-lfs");
    is_lfs.then(|| arguments.split_terminator('\0').map(str::to_owned).collect())
}

/// Returns the directory of a git's own programs.
fn exec_path(git: &Path) -> io::Result<PathBuf> {
    let output = Command::new(git).arg("--exec-path").env_remove(VARIABLE).output()?;
    let path = PathBuf::from(OsString::from_vec(output.stdout.trim_ascii_end().to_vec()));
    let failed = || io::Error::other(format!("{} --exec-path has failed", git.display()));
    path.is_absolute().then_some(path).ok_or_else(failed)
}

/// Returns the addresses of the current repository's remotes, in the format of `git config --null`.
fn remotes(git: &Path) -> io::Result<String> {
    let list = ["config", "--null", "--get-regexp", r"^remote\..*\.(push)?url$"];
    Ok(String::from_utf8_lossy(&Command::new(git).args(list).output()?.stdout).into_owned())
}

/// Returns the settings that lead Git LFS to the gate for `remotes`, and for the addresses among its `arguments`.
fn lfs_settings(
    gate: SocketAddr,
    urls: &[String],
    remotes: &str,
    arguments: &[String],
) -> Vec<String> {
    // Git LFS takes an address for the name of a remote first.
    let mut all = BTreeMap::from_iter(
        arguments.iter().map(|one| (format!("remote.{one}.url"), one.as_str())),
    );
    // It uses the last value of a key.
    let remotes = remotes.split('\0').filter_map(|setting| setting.split_once('\n'));
    all.extend(remotes.map(|(key, address)| (key.to_owned(), address)));
    // In the syntax that all versions of git read, a key ends at the first `=`.
    let all = all.into_iter().filter(|(key, _)| !key.contains('='));
    all.filter_map(|(key, url)| Some(format!("{key}={}", git_gate::gated(urls, gate, url)?)))
        .collect()
}

/// Returns a new value of [`PARAMETERS_VARIABLE`] that adds `settings`.
fn parameters(settings: &[String]) -> OsString {
    let mut all = env::var_os(PARAMETERS_VARIABLE).unwrap_or_default();
    for setting in settings {
        all.push(if all.is_empty() { "" } else { " " });
        all.push(for_shell(Path::new(setting)));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn git_lfs_gets_the_gate_only_for_named_repositories() {
        let (gate, urls) = (([127, 0, 0, 1], 7).into(), ["https://git.example/app".to_owned()]);
        let remotes = "remote.origin.url\nhttps://git.example/app/\0\
            remote.origin.pushurl\nhttps://me@git.example/App.git//\0\
            remote.docs.url\nhttps://git.example/app\0remote.docs.url\nhttps://git.example/app-docs\0";
        let arguments = ["push", "origin", "https://git.example/app.git/"].map(String::from);
        let keys = ["https://git.example/app.git/.url", "origin.pushurl", "origin.url"];
        assert_eq!(
            lfs_settings(gate, &urls, remotes, &arguments),
            keys.map(|key| format!("remote.{key}=http://127.0.0.1:7/https/git.example/app"))
        );
    }
}
