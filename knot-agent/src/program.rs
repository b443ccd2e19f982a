//! Resolves the command of a session: program, arguments, working directory and environment.

pub(crate) mod own_commands;

use std::{
    collections::BTreeMap,
    env,
    ffi::{OsStr, OsString},
    fs, io,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown},
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use knot_protocol::agent::{Command, CommandSpec, profile::PATH_VARIABLE};
use rustix::{
    fs::{Access, access},
    io::Errno,
};

use crate::{
    account::Account,
    etc_environment,
    user::{IDS_VARIABLE, User, named::Named},
};

/// Environment variables.
pub type Environment = BTreeMap<OsString, OsString>;

/// Value of `PATH` if the environment has none.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Value of `TERM` if the session sets none. The browser and the `knot` client emulate this
/// terminal.
const DEFAULT_TERM: &str = "xterm-256color";
/// Value of `LANG` if nothing names a locale. glibc and musl have it without a package.
/// A locale that the client sends wins, as with `sshd`, even if the image lacks it. Other variables come from the
/// image and the template, because images are made for `docker exec`.
const DEFAULT_LANG: &str = "C.UTF-8";
/// The home directory that a driver creates for a user who has none.
const SPARE_HOME: &str = "/.knot/home";
/// Environment variable with the name of the space.
const SPACE_VARIABLE: &str = "KNOT_SPACE";
/// Shells to fall back to, best first.
const FALLBACK_SHELLS: &[&str] = &[
    "/bin/bash",
    "/usr/bin/bash",
    "/bin/sh",
    "/usr/bin/sh",
    "/bin/ash",
    "/bin/dash",
    "/bin/zsh",
    "/busybox/sh",
];
/// Shells that block logins. They are skipped, because the server has already authorised the user.
const NOLOGIN_SHELLS: &[&str] = &["nologin", "false"];

/// The command cannot be run in this space. Nothing was started.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A login shell was requested, but the image has no shell.
    #[error("the image has no shell: specify a command, or use an image with /bin/sh")]
    NoShell,
    /// No directory in `PATH` contains the program.
    #[error("`{program}` was not found in {path}")]
    NotFound {
        /// The program's name.
        program: String,
        /// The value of `PATH`.
        path: String,
    },
    /// The file does not exist.
    #[error("`{0}` was not found")]
    NoFile(String),
    /// The file is not executable.
    #[error("`{0}` is not an executable file")]
    NotExecutable(String),
    /// The working directory does not exist.
    #[error("the working directory `{0}` does not exist in this space")]
    NoDirectory(String),
    /// The user of the space has no right to the working directory.
    #[error(
        "the user of this space may not enter the working directory `{0}`: change its owner or its mode"
    )]
    ClosedDirectory(String),
    /// An argument, a variable or the directory contains a NUL byte.
    #[error(
        "invalid command: neither it, its environment nor its directory may contain a NUL byte"
    )]
    Nul,
}

/// A command that is ready to be started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Program {
    /// The file to run.
    pub file: PathBuf,
    /// The name that the program sees as its first argument.
    pub name: OsString,
    /// The arguments, without the name.
    pub arguments: Vec<String>,
    /// The complete environment.
    pub environment: Environment,
    /// The working directory.
    pub directory: PathBuf,
}

/// The base of every command in a space: its name, and the agent's environment.
#[derive(Clone, Debug)]
pub struct CommandContext {
    space: String,
    environment: Environment,
    /// The user that commands run as, if that is not the agent's.
    user: Option<User>,
    /// That user's current ids, if they can change. Clones share them.
    named: Option<Arc<Named>>,
    /// The directory in which commands begin, if that is not the home directory.
    folder: Option<PathBuf>,
    /// The variables of the user's login shell, once they are known. Clones share them.
    probed: Arc<OnceLock<Environment>>,
    /// Variables to set or remove after those.
    overrides: BTreeMap<String, Option<String>>,
    /// Whether commands run in a service, and so as with `docker exec`: without a login, and without defaults.
    is_service: bool,
    /// Whether commands get only the container's variables, like the instructions of a Dockerfile.
    is_bare: bool,
}

impl CommandContext {
    /// Creates the context for the space called `space`, with the agent's environment.
    pub fn new(space: String, environment: Environment) -> Self {
        let (user, folder, probed, overrides) = Default::default();
        let (named, is_service, is_bare) = Default::default();
        Self { space, environment, user, folder, probed, overrides, named, is_service, is_bare }
    }

    /// Creates the context for a service with these variables and this working directory.
    pub(crate) fn of_service(environment: Environment, folder: Option<PathBuf>) -> Self {
        Self { folder, is_service: true, ..Self::new(String::new(), environment) }
    }

    /// Chooses whether commands lack the variables of knot and those of a login.
    pub(crate) fn bare(self, is_bare: bool) -> Self {
        Self { is_bare, ..self }
    }

    /// Runs commands as another user. The agent must be root.
    pub(crate) fn with_user(self, user: Option<User>) -> Self {
        Self { user, named: None, ..self }
    }

    /// Runs commands with the ids that this user has at the time.
    pub(crate) fn with_named(self, named: Option<Arc<Named>>) -> Self {
        Self { named, ..self }
    }

    /// Looks the user up again, as `docker exec` does for each command.
    pub(crate) async fn refresh_user(&self) {
        if let Some(named) = self.named.clone() {
            named.refresh().await;
        }
    }

    fn user(&self) -> Option<User> {
        self.named.as_ref().map(|named| named.current()).or(self.user)
    }

    /// Begins commands in another directory than the home directory, as long as it exists.
    pub(crate) fn with_folder(self, folder: Option<PathBuf>) -> Self {
        Self { folder, ..self }
    }

    /// Sets or removes variables of all commands.
    pub(crate) fn with_overrides(self, overrides: BTreeMap<String, Option<String>>) -> Self {
        Self { overrides, ..self }
    }

    /// Gives the variables of the user's login shell to all other commands. Only the first call counts.
    pub(crate) fn set_probed(&self, environment: Environment) {
        let _ = self.probed.set(environment);
    }

    /// Returns the ids of the user and the group that commands run as, unless they are the agent's.
    pub(crate) fn owner(&self) -> Option<(u32, u32)> {
        self.user().map(|user| (user.uid, user.gid))
    }

    /// Gives a file that the agent has created to the user that commands run as.
    pub(crate) fn give(&self, path: &Path) -> io::Result<()> {
        self.owner().map_or(Ok(()), |(uid, gid)| lchown(path, Some(uid), Some(gid)))
    }

    /// Returns the account that commands run as.
    pub(crate) fn account(&self) -> Account {
        self.user().as_ref().map_or_else(Account::current, User::account)
    }

    /// Returns the home directory of commands.
    pub(crate) fn home(&self) -> PathBuf {
        home(&self.environment, &self.account())
    }

    /// Returns whether commands certainly may not enter a directory, even if the agent may.
    fn is_closed(&self, directory: &Path) -> bool {
        let user = self.owner().map(|(uid, _)| uid).filter(|uid| *uid != 0);
        let lacks_bits = |(uid, file): (u32, fs::Metadata)| {
            file.mode() & if file.uid() == uid { 0o100 } else { 0o011 } == 0
        };
        is_closed(directory) || user.zip(fs::metadata(directory).ok()).is_some_and(lacks_bits)
    }

    /// Returns the lines for users whose commands cannot begin in their home directory or their checkout.
    pub(crate) fn closed_directories(&self) -> String {
        let home = self.home();
        let own = self.owner().map_or_else(|| rustix::process::geteuid().as_raw(), |(uid, _)| uid);
        let line = |(kind, path): (&str, &PathBuf)| {
            let remedy = match fs::metadata(path).map(|directory| directory.uid()) {
                Ok(owner) if owner != own => format!(
                    "it belongs to user {owner}, but this image has user {own}: ask for the earlier \
                     image, or get the files with `knot backup get`"
                ),
                _ => "change its mode with `chmod u+rwx`".to_owned(),
            };
            format!(
                "Could not chdir to {kind} {}: Permission denied\nknot: {remedy}\n",
                path.display()
            )
        };
        let folder = self.folder.iter().map(|folder| ("directory", folder));
        [("home directory", &home)]
            .into_iter()
            .chain(folder)
            .filter(|(_, path)| !self.is_service && self.is_closed(path))
            .map(line)
            .collect()
    }

    /// Resolves a command against the file system of the space.
    ///
    /// # Errors
    /// Fails if the program, a shell or the working directory does not exist, or if the command
    /// contains a NUL byte.
    pub fn resolve(&self, spec: &CommandSpec) -> Result<Program, Error> {
        let words = match &spec.command {
            Command::Login => &[],
            Command::Line(line) => std::slice::from_ref(line),
            Command::Program(words) => words.as_slice(),
        };
        let variables = spec.environment.iter().flat_map(|(name, value)| [name, value]);
        if variables.chain(words).chain(&spec.directory).any(|text| text.contains('\0')) {
            return Err(Error::Nul);
        }
        let account = self.account();
        let environment = self.environment(spec, &account);
        // Programs like `rsync` and `scp` expect what `sshd` does.
        let is_ssh = spec.terminal.is_none() && spec.environment.contains_key("SSH_CONNECTION");
        let home = environment.get(OsStr::new("HOME")).map(PathBuf::from);
        let mut usual = self.folder.iter().filter(|_| !is_ssh).chain(&home);
        let usual = usual.find(|path| path.is_dir() && !self.is_closed(path));
        let directory = match &spec.directory {
            Some(named) => named_directory(named, usual, home.as_ref())?,
            None => usual.cloned().unwrap_or_else(|| "/".into()),
        };
        if let (Command::Program(_), Some((first, arguments))) =
            (&spec.command, words.split_first())
        {
            let file = find(first, &environment, &directory)?;
            let name = OsString::from(first);
            let arguments = arguments.to_vec();
            return Ok(Program { file, name, arguments, environment, directory });
        }
        let file = PathBuf::from(login_shell(&account).ok_or(Error::NoShell)?);
        let shell_name = file.file_name().unwrap_or_default();
        let (name, arguments) = match words.first() {
            Some(line) => (shell_name.to_owned(), vec!["-c".to_owned(), line.clone()]),
            // Many profiles would replace the `PATH` of the image.
            None if self.is_service => (shell_name.to_owned(), Vec::new()),
            None => {
                // A shell whose name starts with a dash reads its login files.
                let mut name = OsString::from("-");
                name.push(shell_name);
                (name, Vec::new())
            }
        };
        Ok(Program { file, name, arguments, environment, directory })
    }

    fn environment(&self, spec: &CommandSpec, account: &Account) -> Environment {
        if self.is_service {
            let mut environment = self.environment.clone();
            environment.extend(spec.terminal.map(|_| ("TERM".into(), DEFAULT_TERM.into())));
            environment.extend(spec.environment.iter().map(|(k, v)| (k.into(), v.into())));
            return environment;
        }
        if self.is_bare {
            let mut environment = self.environment.clone();
            environment.retain(|name, _| !name.as_encoded_bytes().starts_with(b"KNOT_"));
            environment.extend(spec.environment.iter().map(|(k, v)| (k.into(), v.into())));
            environment.entry("HOME".into()).or_insert_with(|| account.home.as_str().into());
            environment.entry("PATH".into()).or_insert_with(|| DEFAULT_PATH.into());
            environment.extend(self.ids());
            return environment;
        }
        let of_machine = etc_environment::read().into_iter().map(|(k, v)| (k.into(), v.into()));
        let mut environment: Environment = of_machine.collect();
        environment.extend(self.environment.clone());
        // The session must not inherit the type of the agent's own terminal.
        environment.remove(OsStr::new("TERM"));
        environment.insert("HOME".into(), home(&self.environment, account).into());
        // A login shell sets these variables by itself.
        if let Some(probed) = self.probed.get().filter(|_| spec.command != Command::Login) {
            environment.extend(probed.clone());
        }
        for (name, value) in &self.overrides {
            match value {
                Some(value) => environment.insert(name.into(), value.into()),
                None => environment.remove(OsStr::new(name)),
            };
        }
        environment.extend(spec.environment.iter().map(|(k, v)| (k.into(), v.into())));
        let mut default = |name: &str, value: &str| {
            let current = environment.entry(name.into()).or_default();
            if current.is_empty() {
                *current = value.into();
            }
        };
        default("HOME", &account.home);
        default("USER", &account.name);
        default("LOGNAME", &account.name);
        default("PATH", DEFAULT_PATH);
        default("LANG", DEFAULT_LANG);
        if let Some(shell) = login_shell(account) {
            default("SHELL", &shell);
        }
        if spec.terminal.is_some() {
            default("TERM", DEFAULT_TERM);
        }
        own_commands::add(&mut environment);
        environment.insert(SPACE_VARIABLE.into(), self.space.as_str().into());
        let path = environment.get(OsStr::new("PATH")).cloned().unwrap_or_default();
        environment.insert(PATH_VARIABLE.into(), path);
        environment.remove(OsStr::new(IDS_VARIABLE));
        environment.extend(self.ids());
        environment
    }

    /// Returns the variable that makes a command run as its user.
    fn ids(&self) -> Option<(OsString, OsString)> {
        self.user().map(|user| (IDS_VARIABLE.into(), user.ids().into()))
    }
}

/// Returns the home directory: `HOME`, or that of the account.
///
/// For a user without a home directory, engines set `HOME` to `/` or to a path that does not exist.
pub fn home(environment: &Environment, account: &Account) -> PathBuf {
    let set = environment.get(OsStr::new("HOME")).filter(|home| !home.is_empty());
    let home = set.map_or_else(|| PathBuf::from(&account.home), PathBuf::from);
    let is_missing = home == Path::new("/") || (home == Path::new(&account.home) && !home.is_dir());
    if is_missing && access(SPARE_HOME, Access::WRITE_OK).is_ok() {
        SPARE_HOME.into()
    } else {
        home
    }
}

/// Returns the shell for logins, or `None` if the image has none.
pub(crate) fn login_shell(account: &Account) -> Option<String> {
    let own = account.shell.iter().map(String::as_str).filter(|shell| {
        let name = Path::new(shell).file_name().and_then(|name| name.to_str());
        name.is_some_and(|name| !NOLOGIN_SHELLS.contains(&name))
    });
    own.chain(FALLBACK_SHELLS.iter().copied())
        .find(|shell| is_executable(Path::new(shell)))
        .map(str::to_owned)
}

/// Returns whether the path is a file that somebody may execute.
pub fn is_executable(file: &Path) -> bool {
    fs::metadata(file).is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

/// Returns the first program with this name in `directories`.
pub(crate) fn find_in(
    directories: impl IntoIterator<Item = impl AsRef<Path>>,
    name: impl AsRef<Path>,
) -> Option<PathBuf> {
    directories.into_iter().map(|at| at.as_ref().join(&name)).find(|file| is_executable(file))
}

/// Resolves a directory. A relative one begins at `usual`.
fn named_directory(
    named: &str,
    usual: Option<&PathBuf>,
    home: Option<&PathBuf>,
) -> Result<PathBuf, Error> {
    let path = Path::new(named);
    let found = match path.strip_prefix("~") {
        Ok(rest) => home.map(|home| home.join(rest)),
        Err(_) if path.is_absolute() => Some(path.to_owned()),
        Err(_) => usual.map(|usual| usual.join(path)),
    };
    match found.ok_or_else(|| Error::NoDirectory(named.to_owned()))? {
        directory if !directory.is_dir() => Err(Error::NoDirectory(named.to_owned())),
        directory if is_closed(&directory) => {
            Err(Error::ClosedDirectory(directory.display().to_string()))
        }
        directory => Ok(directory),
    }
}

fn is_closed(directory: &Path) -> bool {
    access(directory, Access::EXEC_OK) == Err(Errno::ACCESS)
}

fn find(name: &str, environment: &Environment, directory: &Path) -> Result<PathBuf, Error> {
    if name.contains('/') {
        let file = directory.join(name);
        return if is_executable(&file) {
            Ok(file)
        } else if matches!(file.try_exists(), Ok(false)) {
            Err(Error::NoFile(name.to_owned()))
        } else {
            Err(Error::NotExecutable(name.to_owned()))
        };
    }
    let path = environment.get(OsStr::new("PATH")).cloned().unwrap_or_default();
    let found = find_in(env::split_paths(&path).map(|entry| directory.join(entry)), name);
    found.ok_or_else(|| Error::NotFound {
        program: name.to_owned(),
        path: path.to_string_lossy().into_owned(),
    })
}

#[cfg(test)]
mod tests {
    use knot_protocol::agent::TerminalSize;

    use super::*;

    fn resolve(spec: &CommandSpec) -> Result<Program, Error> {
        let environment = [("TERM".into(), "dumb".into()), ("A".into(), "agent".into())];
        CommandContext::new("calm-otter".to_owned(), environment.into_iter().collect())
            .resolve(spec)
    }

    fn command(words: &[&str]) -> CommandSpec {
        let words = words.iter().map(|word| (*word).to_owned()).collect();
        CommandSpec { command: Command::Program(words), ..CommandSpec::default() }
    }

    fn value<'a>(program: &'a Program, name: &str) -> Option<&'a str> {
        program.environment.get(OsStr::new(name)).and_then(|value| value.to_str())
    }

    #[test]
    fn missing_variables_get_defaults() {
        let program = resolve(&command(&["sh", "-c", "true"])).unwrap();
        for name in ["HOME", "USER", "LOGNAME", "SHELL"] {
            assert!(value(&program, name).is_some_and(|value| !value.is_empty()), "{name}");
        }
        assert_eq!(value(&program, "PATH"), Some(DEFAULT_PATH));
        assert_eq!(value(&program, "LANG"), Some("C.UTF-8"));
        assert_eq!(value(&program, "KNOT_SPACE"), Some("calm-otter"));
        assert_eq!(value(&program, "TERM"), None, "the session has no terminal");
        assert!(program.file.is_absolute() && program.name == "sh");
    }

    #[test]
    fn session_variables_override_the_agents() {
        let mut spec = command(&["sh"]);
        spec.terminal = Some(TerminalSize { columns: 80, rows: 24 });
        spec.environment = [("A".to_owned(), "session".to_owned())].into();
        let program = resolve(&spec).unwrap();
        assert_eq!(value(&program, "A"), Some("session"));
        assert_eq!(value(&program, "TERM"), Some(DEFAULT_TERM));
    }

    #[test]
    fn a_bare_command_gets_only_the_variables_of_its_container() {
        let environment = [("A".into(), "image".into()), (PATH_VARIABLE.into(), "/bin".into())];
        let context = CommandContext::new(String::new(), environment.into()).bare(true);
        let program = context.resolve(&command(&["sh"])).unwrap();
        assert_eq!(Vec::from_iter(program.environment.into_keys()), ["A", "HOME", "PATH"]);
    }

    #[test]
    fn an_empty_command_starts_a_login_shell() {
        let shell = resolve(&CommandSpec::default()).unwrap();
        assert!(shell.name.to_string_lossy().starts_with('-'));
    }

    #[test]
    fn a_relative_directory_begins_where_commands_do_and_never_at_the_root() {
        let temporary = tempfile::tempdir().unwrap();
        let (home, checkout) = (temporary.path(), temporary.path().join("app"));
        fs::create_dir_all(checkout.join("lib")).unwrap();
        let environment = Environment::from([("HOME".into(), home.into())]);
        let context = CommandContext::new(String::new(), environment).with_folder(Some(checkout));
        let directory = |named: &str| {
            let spec = CommandSpec { directory: Some(named.to_owned()), ..command(&["sh"]) };
            context.resolve(&spec).map(|program| program.directory)
        };
        for (named, expected) in [
            (".", "app"),
            ("lib", "app/lib"),
            ("~", ""),
            ("~/app", "app"),
            ("/", "/"),
            ("/etc", "/etc"),
        ] {
            assert_eq!(directory(named).unwrap(), home.join(expected), "{named}");
        }
        for named in ["etc", "tmp", "./usr/bin", "~/etc", "no-such-directory"] {
            let expected = format!("the working directory `{named}` does not exist in this space");
            assert_eq!(directory(named).unwrap_err().to_string(), expected);
        }
    }

    #[test]
    fn nologin_shells_are_skipped() {
        let shell = Some("/usr/sbin/nologin".to_owned());
        let daemon = Account { name: "daemon".to_owned(), home: "/nowhere".to_owned(), shell };
        let shell = login_shell(&daemon).unwrap();
        assert!(FALLBACK_SHELLS.contains(&shell.as_str()), "{shell}");
    }

    #[test]
    fn a_command_line_runs_in_the_login_shell() {
        let line = Command::Line("echo a; exit 3".to_owned());
        let shell = resolve(&CommandSpec { command: line, ..CommandSpec::default() }).unwrap();
        assert_eq!(shell.arguments, ["-c", "echo a; exit 3"]);
        assert_eq!(Some(shell.name.as_os_str()), shell.file.file_name());
    }

    #[test]
    fn an_invalid_command_is_explained() {
        let missing = resolve(&command(&["no-such-program"])).unwrap_err();
        assert!(matches!(missing, Error::NotFound { .. }), "{missing}");
        let text = resolve(&command(&["/etc/passwd"])).unwrap_err();
        assert!(matches!(text, Error::NotExecutable(_)), "{text}");
        let mut spec = command(&["sh"]);
        spec.directory = Some("/no/such".to_owned());
        assert!(matches!(resolve(&spec), Err(Error::NoDirectory(_))));
        assert!(matches!(resolve(&command(&["sh", "a\0b"])), Err(Error::Nul)));
        assert!(matches!(resolve(&command(&[""])), Err(Error::NotFound { .. })));
    }
}
