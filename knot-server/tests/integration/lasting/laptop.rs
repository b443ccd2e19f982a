//! A user's machine with `knot` and OpenSSH's client, but without an SSH key.

use std::{
    fs,
    net::SocketAddr,
    path::PathBuf,
    process::{Command, Stdio},
};

use knot_test_support::{
    commands::{Words, stdout},
    files::path,
    programs,
};

/// The home directory of a user.
pub(crate) struct Laptop(PathBuf);

impl Laptop {
    /// Creates a home directory, signs in at a server, and lets `knot` configure OpenSSH.
    pub(crate) fn set_up(home: PathBuf, server: SocketAddr, token: &str) -> Self {
        fs::create_dir(&home).unwrap();
        let laptop = Self(home);
        stdout(&mut laptop.knot(&format!("login http://{server} --token={token}")));
        stdout(&mut laptop.knot("ssh-config --write"));
        laptop
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Returns a command that runs in the home directory, and finds only the credentials there.
    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        for variable in ["KNOT_URL", "KNOT_TOKEN", "SSH_AUTH_SOCK", "XDG_CONFIG_HOME"] {
            command.env_remove(variable);
        }
        command.env("HOME", &self.0).current_dir(&self.0).stdin(Stdio::null());
        command
    }

    pub(crate) fn knot(&self, arguments: impl Words) -> Command {
        let mut knot = self.command(programs::knot());
        knot.args(arguments.words());
        knot
    }

    /// Returns `ssh SPACE.knot`, with options before the host.
    pub(crate) fn ssh(&self, options: &[&str], space: &str) -> Command {
        let mut ssh = self.command("ssh");
        // OpenSSH ignores `HOME`, and would read the configuration and the keys of the account.
        ssh.args(["-F", path(&self.path(".ssh/knot_config")), "-oIdentityFile=none"]);
        ssh.arg("-oBatchMode=yes").args(options).arg(format!("{space}.knot"));
        ssh
    }
}
