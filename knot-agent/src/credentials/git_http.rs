//! The agent's program as git's HTTP transport, in a space that uses the git gate.
//!
//! git's configuration can rewrite only the spellings that it lists. So `GIT_EXEC_PATH` names a directory with links to
//! git's own programs, in which this program replaces a few of them. It runs the real program with the gate's
//! address for a repository of the token, and unchanged for any other one. git stores and shows only the real address.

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
use crate::program::is_executable;

/// Environment variable with the directory of git's programs. git puts it first in the `PATH` of its children.
pub(super) const VARIABLE: &str = "GIT_EXEC_PATH";
/// Environment variable with settings that override all files, for all versions of git.
pub(super) const PARAMETERS_VARIABLE: &str = "GIT_CONFIG_PARAMETERS";
const GIT: &str = "git";
const LFS: &str = "git-lfs";
const HELPER: &str = "git-remote-http";
/// The names of this program. `git` is among them for images with two versions: each must run itself for its subcommands.
const PROGRAMS: [&str; 4] = [GIT, LFS, HELPER, "git-remote-https"];
/// The directory's name.
const DIRECTORY: &str = "git-core";
/// The file in that directory with the [`Settings`].
const SETTINGS: &str = "knot-gate.json";
/// The places of git's programs below its prefix.
const EXEC_PATHS: [&str; 4] = ["libexec/git-core", "lib/git-core", "libexec/git", "lib/git"];
/// Maximum number of links to git's programs.
const MAX_LINKS: usize = 1_024;

#[derive(Serialize, Deserialize)]
struct Settings {
    gate: SocketAddr,
    /// The addresses that the token names.
    urls: Vec<String>,
    /// The git to run if the caller is not git.
    git: PathBuf,
}

/// Creates the directory for [`VARIABLE`], and returns its path; `None` if no directory of `path` has git.
///
/// It runs no program: the agent may be root, and the space's user may own these directories.
pub(super) fn install(
    directory: &Directory,
    path: &[PathBuf],
    gate: SocketAddr,
    urls: &[String],
) -> io::Result<Option<PathBuf>> {
    let found = path.iter().find_map(|bin| {
        let git = bin.join(GIT).canonicalize().ok()?;
        let prefix = git.parent()?.parent()?;
        let mut places = EXEC_PATHS.into_iter().map(|place| prefix.join(place));
        let programs = places.find(|place| is_executable(&place.join(HELPER)))?;
        Some((git, fs::read_dir(programs).ok()?))
    });
    let Some((git, programs)) = found else { return Ok(None) };
    let own = directory.add(DIRECTORY)?;
    let settings = serde_json::to_string(&Settings { gate, urls: urls.to_vec(), git })?;
    directory.write(&format!("{DIRECTORY}/{SETTINGS}"), &settings)?;
    // Hooks test whether Git LFS is in `PATH`.
    let has_lfs = path.iter().any(|bin| is_executable(&bin.join(LFS)));
    for name in PROGRAMS.into_iter().filter(|name| has_lfs || *name != LFS) {
        directory.link_agent(&format!("{DIRECTORY}/{name}"))?;
    }
    for program in programs.flatten().take(MAX_LINKS) {
        let link = own.join(program.file_name());
        if link.symlink_metadata().is_err() {
            symlink(program.path(), link)?;
        }
    }
    Ok(Some(own))
}

/// Becomes the program of git that this one was called as. Returns `None` for any other name.
pub fn run() -> Option<ExitCode> {
    let mut arguments = env::args_os();
    let called = PathBuf::from(arguments.next()?);
    let name = PROGRAMS.into_iter().find(|name| called.ends_with(name))?;
    let error = match command(name, &called, arguments.collect()) {
        Ok(mut command) => command.exec(),
        Err(error) => error,
    };
    let _ = writeln!(io::stderr(), "knot: cannot run {name}: {error}; restart the space");
    Some(ExitCode::FAILURE)
}

/// Returns the command for the real program with this name.
fn command(name: &str, called: &Path, mut arguments: Vec<OsString>) -> io::Result<Command> {
    let missing = |what: &str| io::Error::other(format!("no directory of PATH has {what}"));
    let path = Vec::from_iter(env::split_paths(&env::var_os("PATH").unwrap_or_default()));
    // A shell passes only the program's name.
    let places = called.parent().into_iter().chain(path.iter().map(PathBuf::as_path));
    let json = places.filter(|at| at.is_absolute()).find_map(|at| fs::read(at.join(SETTINGS)).ok());
    let Settings { gate, urls, git } =
        serde_json::from_slice::<Settings>(&json.ok_or_else(|| missing(SETTINGS))?)?;
    let git = calling_git().unwrap_or(git);
    let mut command = match name {
        GIT => Command::new(git),
        LFS => {
            let others = path.iter().filter(|at| !at.join(SETTINGS).exists());
            let real = others.map(|at| at.join(LFS)).find(|file| is_executable(file));
            let mut lfs = Command::new(real.ok_or_else(|| missing(LFS))?);
            let settings = lfs_settings(gate, &urls, &remotes(&git)?, &mut arguments);
            lfs.envs(parameters(&settings).map(|all| (PARAMETERS_VARIABLE, all)));
            lfs
        }
        _ => {
            // The remote's name comes first.
            if let Some(address) = arguments.get_mut(1)
                && let Some(gated) =
                    address.to_str().and_then(|text| git_gate::gated(&urls, gate, text))
            {
                *address = gated.into();
            }
            Command::new(exec_path(&git)?.join(name))
        }
    };
    command.args(arguments);
    Ok(command)
}

/// Returns the git that the parent process belongs to, if that process is git or its HTTP transport.
fn calling_git() -> Option<PathBuf> {
    // `/proc` can belong to another namespace than the result of `getppid`.
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim();
    let program = fs::read_link(format!("/proc/{parent}/exe")).ok()?;
    let name = program.file_name()?.to_str()?;
    let is_git = name == GIT || name.starts_with(HELPER);
    Some(program.with_file_name(GIT)).filter(|git| is_git && is_executable(git))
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

/// Returns the settings that lead Git LFS to the gate for `remotes` and `arguments`, and adapts the latter.
fn lfs_settings(
    gate: SocketAddr,
    urls: &[String],
    remotes: &str,
    arguments: &mut [OsString],
) -> Vec<(String, String)> {
    // Git LFS uses the last value of a key.
    let mut remotes =
        BTreeMap::from_iter(remotes.split('\0').filter_map(|setting| setting.split_once('\n')));
    // A new clone must not inherit the remotes of the repository around it.
    if arguments.first().is_some_and(|command| command == "clone") {
        remotes.clear();
    }
    let mut settings = Vec::new();
    let mut addresses = Vec::new();
    for (key, address) in remotes {
        let bare = git_gate::without_slash(urls, address);
        settings.extend(bare.map(|bare| (key.to_owned(), bare.to_owned())));
        addresses.push(bare.unwrap_or(address));
    }
    for argument in arguments.iter_mut() {
        if let Some(bare) = argument.to_str().and_then(|text| git_gate::without_slash(urls, text)) {
            *argument = OsString::from(bare);
        }
    }
    addresses.extend(arguments.iter().filter_map(|one| one.to_str()));
    let rewrites = git_gate::further_rewrites(urls, gate, &addresses);
    settings.extend(rewrites.into_iter().map(|(from, to)| (format!("url.{to}.insteadOf"), from)));
    settings
}

/// Returns a new value of [`PARAMETERS_VARIABLE`] that adds `settings`; `None` if there are none.
fn parameters(settings: &[(String, String)]) -> Option<OsString> {
    let mut all = env::var_os(PARAMETERS_VARIABLE).unwrap_or_default();
    // In the syntax that all versions of git read, a key ends at the first `=`.
    for (key, value) in settings.iter().filter(|(key, _)| !key.contains('=')) {
        all.push(if all.is_empty() { "" } else { " " });
        all.push(for_shell(Path::new(&format!("{key}={value}"))));
    }
    (!settings.is_empty()).then_some(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn git_lfs_sees_no_slash_after_a_named_repository() {
        let (gate, urls) = (([127, 0, 0, 1], 7).into(), ["https://git.example/app".to_owned()]);
        let remotes = "remote.origin.url\nhttps://git.example/app/\0\
            remote.origin.pushurl\nhttps://me@git.example/app.git//\0\
            remote.lib.url\nhttps://git.example/lib/\0";
        let mut arguments = ["push", "https://git.example/app.git/", "app/"].map(OsString::from);
        let expected = [
            ("remote.origin.pushurl", "https://me@git.example/app.git"),
            ("remote.origin.url", "https://git.example/app"),
            (
                "url.http://127.0.0.1:7/https/git.example/app.insteadOf",
                "https://me@git.example/app.git",
            ),
        ];
        assert_eq!(
            lfs_settings(gate, &urls, remotes, &mut arguments),
            expected.map(|(key, value)| (key.to_owned(), value.to_owned()))
        );
        assert_eq!(arguments, ["push", "https://git.example/app.git", "app/"].map(OsString::from));
        assert!(lfs_settings(gate, &urls, remotes, &mut [OsString::from("clone")]).is_empty());
    }

    #[test]
    fn the_directory_has_only_programs_that_the_image_has() {
        let (directory, image) = (Directory::create().unwrap(), tempfile::tempdir().unwrap());
        let root = image.path().canonicalize().unwrap();
        let (path, real) = ([root.join("bin")], root.join("lib/git-core"));
        let create = || install(&directory, &path, ([127, 0, 0, 1], 7).into(), &[]).unwrap();
        assert_eq!(create(), None);

        for file in [path[0].join(GIT), real.join(HELPER), real.join("git-submodule")] {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::copy("/bin/sh", file).unwrap();
        }
        let own = create().unwrap();
        let target = |name: &str| fs::read_link(own.join(name)).ok();
        assert_eq!(target("git-submodule"), Some(real.join("git-submodule")));
        assert_eq!(target(HELPER), env::current_exe().ok());
        assert_eq!(target(LFS), None);
    }
}
