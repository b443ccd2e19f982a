//! Writes git's system configuration, and the configuration of the `ssh` that git runs. Both contain
//! only defaults: the user's own settings win.
//!
//! The agent replaces the image's credential helpers. It turns `credential.useHttpPath` on, so the
//! entries of a user's own helpers need the repository's path.

use std::{
    env,
    ffi::OsStr,
    fs, io,
    net::SocketAddr,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use knot_protocol::agent::{gate, workspace::GitSettings};
use rustix::process::getuid;

use super::{
    directory::{Directory, for_shell},
    git_gate,
    git_http::{self, LISTED, PARAMETERS_VARIABLE, SYSTEM_VARIABLE, UNLISTED},
};
use crate::{
    account::Account,
    gate::TUNNEL,
    git_credential, git_ssh,
    program::{self, Environment},
};

/// Environment variable with the command that git runs for SSH. It overrides all settings.
const SSH_VARIABLE: &str = "GIT_SSH_COMMAND";
/// Environment variable that makes cargo run git. Its own client ignores [`SYSTEM_VARIABLE`].
const CARGO_VARIABLE: &str = "CARGO_NET_GIT_FETCH_WITH_CLI";
/// The system configuration of `ssh`.
const SYSTEM_SSH_CONFIG: &str = "/etc/ssh/ssh_config";
/// Maximum size of a git program that is searched for [`SYSTEM_VARIABLE`], in bytes.
const MAX_PROGRAM_SIZE: u64 = 32 << 20;

/// What the configuration depends on.
pub(super) struct Settings<'a> {
    pub(super) git: &'a GitSettings,
    pub(super) checkout: Option<&'a Path>,
    /// The socket for the credential program, if the space has credentials.
    pub(super) socket: Option<&'a Path>,
    /// The address that leads to the git gate, if the space uses it.
    pub(super) gate: Option<SocketAddr>,
    pub(super) owner: Option<(u32, u32)>,
    pub(super) environment: &'a Environment,
}

impl Settings<'_> {
    /// Writes the files, and returns the variables that make git read them.
    pub(super) fn write(&self, directory: &Directory) -> io::Result<Environment> {
        let of_image = self.variable(SYSTEM_VARIABLE).unwrap_or(OsStr::new("/etc/gitconfig"));
        let include = setting("include", "path", &of_image.to_string_lossy());
        let identity = [("name", &self.git.name), ("email", &self.git.email)];
        let identity = identity.iter().filter(|(_, value)| !value.is_empty());
        let identity: String = identity.map(|(key, value)| setting("user", key, value)).collect();
        let mut variables = Environment::new();
        // Later settings override earlier ones.
        let system = match self.socket {
            None => identity + &include,
            Some(socket) => {
                let ssh = self.ssh(directory)?;
                // The image's own settings win over these.
                let mut defaults = self.template(directory)?;
                defaults.extend(ssh.as_ref().map(|ssh| setting("core", "sshCommand", ssh)));
                variables.extend(self.gate_variables(directory, ssh)?);
                let own = identity + &self.credentials(socket) + &self.at_gate();
                if self.gate.is_some() {
                    directory.write(UNLISTED, &format!("{defaults}{include}{own}"))?;
                }
                let own = own + &self.rewrites();
                if self.has_old_git() {
                    let file = directory.write("gitconfig-old", &format!("{defaults}{own}"))?;
                    let parameter =
                        for_shell(Path::new(&format!("include.path={}", file.display())));
                    let others = self.variable(PARAMETERS_VARIABLE).unwrap_or_default();
                    let all = format!("{parameter} {}", others.to_string_lossy());
                    variables.insert(PARAMETERS_VARIABLE.into(), all.trim_end().into());
                }
                defaults + &include + &own
            }
        };
        variables.insert(SYSTEM_VARIABLE.into(), directory.write(LISTED, &system)?.into());
        Ok(variables)
    }

    fn variable(&self, name: &str) -> Option<&OsStr> {
        self.environment
            .get(OsStr::new(name))
            .map(|value| &**value)
            .filter(|value| !value.is_empty())
    }

    /// Returns the directories of the space's `PATH`.
    fn path(&self) -> Vec<PathBuf> {
        let path = self.variable("PATH").unwrap_or(OsStr::new("/usr/local/bin:/usr/bin:/bin"));
        env::split_paths(path).collect()
    }

    /// Returns whether the space's outgoing traffic passes through a gate.
    fn has_gate(&self) -> bool {
        self.variable("https_proxy").is_some_and(|proxy| proxy == gate::proxy().as_str())
    }

    /// Returns the settings that make the agent git's credential program.
    fn credentials(&self, socket: &Path) -> String {
        let (find, argument) = (find_agent(), git_credential::ARGUMENT);
        let helper =
            format!("!f() {{ {find}; \"$p\" {argument} {} \"$@\"; }}; f", for_shell(socket));
        let mut text = setting("credential", "helper", "")
            + &setting("credential", "helper", &helper)
            + &setting("credential", "useHttpPath", "true");
        text.extend(
            self.checkout.map(|path| setting("safe", "directory", &path.to_string_lossy())),
        );
        text
    }

    /// Returns the variables that send SSH addresses, unlisted HTTP addresses and cargo through the git gate.
    /// `ssh` is git's default command.
    fn gate_variables(
        &self,
        directory: &Directory,
        ssh: Option<String>,
    ) -> io::Result<Environment> {
        let mut variables = Environment::new();
        let Some(gate) = self.gate else { return Ok(variables) };
        let settings = git_ssh::Settings {
            gate,
            urls: self.git.gated.clone(),
            command: self.variable(SSH_VARIABLE).map(|own| own.to_string_lossy().into_owned()),
            default: ssh.unwrap_or_else(|| r#""$GIT_SSH""#.to_owned()),
        };
        let file = directory.write("git-ssh.json", &serde_json::to_string(&settings)?)?;
        // git passes the options of OpenSSH only to a program with this name. `ssh` is the socket of the SSH agent.
        directory.add("bin")?;
        let program = for_shell(&directory.link_agent("bin/ssh")?);
        let command = format!("{program} {} {}", git_ssh::ARGUMENT, for_shell(&file));
        variables.insert(SSH_VARIABLE.into(), command.into());
        if self.variable(git_http::VARIABLE).is_none() {
            let programs = git_http::install(directory, &self.path(), gate, &self.git.gated)?;
            variables.insert(git_http::VARIABLE.into(), programs);
        }
        if self.variable(CARGO_VARIABLE).is_none() {
            variables.insert(CARGO_VARIABLE.into(), "true".into());
        }
        Ok(variables)
    }

    /// Returns the settings for the address of the git gate.
    fn at_gate(&self) -> String {
        let Some(address) = self.gate else { return String::new() };
        // The gate has no locks. Git LFS would note that in the checkout, again for each new port.
        setting(&format!("http \"http://{address}\""), "proxy", "")
            + &setting(&format!("lfs \"http://{address}\""), "locksverify", "false")
    }

    /// Returns the settings that send the usual HTTP addresses through the git gate. A checkout stores only their
    /// real addresses, so it still works after a take-over.
    fn rewrites(&self) -> String {
        let Some(address) = self.gate else { return String::new() };
        let mut text = String::new();
        for (from, to) in git_gate::rewrites(&self.git.gated, address) {
            text += &setting(&format!("url {}", quoted(&to)), "insteadOf", &from);
        }
        text
    }

    /// Writes the template for new repositories if the space uses the git gate, and returns its setting.
    fn template(&self, directory: &Directory) -> io::Result<String> {
        if self.gate.is_none() {
            return Ok(String::new());
        }
        Ok(setting("init", "templateDir", &git_gate::template(directory)?.to_string_lossy()))
    }

    /// Writes the configuration of `ssh`, and returns the command that uses it.
    fn ssh(&self, directory: &Directory) -> io::Result<Option<String>> {
        // The setting would override this variable.
        if self.variable("GIT_SSH").is_some() {
            return Ok(None);
        }
        let pinned = directory.write("known_hosts", &format!("{}\n", self.git.known_hosts))?;
        // The first value of each option applies.
        let mut text = "Include ~/.ssh/config\n".to_owned();
        // `ssh` refuses to include a file of another user, as root's files are in some sandboxes.
        if fs::metadata(SYSTEM_SSH_CONFIG)
            .is_ok_and(|file| file.uid() == 0 && file.mode() & 0o022 == 0)
        {
            text += &format!("Include {SYSTEM_SSH_CONFIG}\n");
        }
        text += &format!(
            "StrictHostKeyChecking accept-new\nGlobalKnownHostsFile {} /etc/ssh/ssh_known_hosts\n",
            quoted(&pinned.to_string_lossy())
        );
        if let Some(own) = self.own_ssh_directory() {
            let file = own.join("known_hosts").to_string_lossy().replace('%', "%%");
            text += &format!("UserKnownHostsFile {}\n", quoted(&file));
        }
        if self.has_gate() {
            let command = format!("{}; exec \"$p\" {TUNNEL} \"$@\"", find_agent());
            let command = for_shell(Path::new(&command)).replace('%', "%%");
            text += &format!("Host !localhost !127.* *\nProxyCommand sh -c {command} sh %h %p\n");
        }
        let file = directory.write("ssh_config", &text)?;
        Ok(Some(format!("ssh -F {}", for_shell(&file))))
    }

    /// Creates the directory `.ssh` of a space whose home directory is not that of its account. `ssh`
    /// ignores `HOME`, and would store host keys outside the space.
    fn own_ssh_directory(&self) -> Option<PathBuf> {
        if self.owner.is_some_and(|(user, _)| user != getuid().as_raw()) {
            return None;
        }
        let account = Account::current();
        let home = program::home(self.environment, &account);
        let directory = (home != Path::new(&account.home)).then(|| home.join(".ssh"))?;
        let _ = fs::DirBuilder::new().mode(0o700).create(&directory);
        directory.is_dir().then_some(directory)
    }

    /// Returns whether the space's git ignores [`SYSTEM_VARIABLE`]. Running git to ask could hang.
    fn has_old_git(&self) -> bool {
        let git = program::find_in(self.path(), "git");
        let git =
            git.filter(|file| fs::metadata(file).is_ok_and(|file| file.len() <= MAX_PROGRAM_SIZE));
        git.and_then(|file| fs::read(file).ok()).is_some_and(|program| {
            let names = |name: &str| {
                program.split(|byte| *byte == 0).any(|text| text.ends_with(name.as_bytes()))
            };
            program.starts_with(b"\x7fELF") && !names(SYSTEM_VARIABLE) && names(PARAMETERS_VARIABLE)
        })
    }
}

/// Returns shell commands that set `p` to the agent's program.
fn find_agent() -> String {
    // Only the agent's own user can use the second path, but it works even if the file is gone.
    let running = crate::processes::own_directory().join("exe");
    let file = env::current_exe().unwrap_or_else(|_| running.clone());
    format!("p={}; [ -x \"$p\" ] || p={}", for_shell(&file), for_shell(&running))
}

/// Returns one setting in the syntax of git's configuration.
fn setting(section: &str, key: &str, value: &str) -> String {
    format!("[{section}]\n\t{key} = {}\n", quoted(value))
}

/// Quotes a value for the configuration of git or `ssh`, without its control characters.
fn quoted(value: &str) -> String {
    format!(
        "\"{}\"",
        value.replace(char::is_control, "").replace('\\', "\\\\").replace('"', "\\\"")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_add_a_setting() {
        assert_eq!(
            setting("user", "name", "a\\\"\n[core]pager=x #"),
            "[user]\n\tname = \"a\\\\\\\"[core]pager=x #\"\n"
        );
        assert_eq!(for_shell(Path::new("/it's $(x)")), "'/it'\\''s $(x)'");
    }
}
