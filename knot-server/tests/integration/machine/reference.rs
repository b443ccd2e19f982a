//! Debian's own `sshd`, in a container of the image that the spaces use.

use std::{fs, process::Command};

use knot_test_support::{
    commands::output,
    debian::{self, try_docker},
    engine::have_docker,
    ports::port,
    wait::eventually,
};
use tempfile::TempDir;

use super::fixture::{ssh, write_client};
use crate::ssh::client::have_ssh;

/// A running `sshd` on loopback. Its container is removed on drop.
pub(super) struct Sshd {
    container: String,
    client: TempDir,
}

impl Sshd {
    /// Returns `None` if a program is missing.
    pub(super) fn start() -> Option<Self> {
        let image = (have_ssh() && have_docker()).then(|| debian::image(None, "root"))??;
        let (client, port) = (tempfile::tempdir().unwrap(), port());
        let key = write_client(client.path(), &format!("Host sshd\n  Port {port}\n"));
        let key = format!("--env=KEY={}", fs::read_to_string(key).unwrap().trim());
        let start = format!(
            "mkdir -p /run/sshd && echo \"$KEY\" > /etc/ssh/keys && exec /usr/sbin/sshd -D -e \
             -o ListenAddress=127.0.0.1:{port} -o AuthorizedKeysFile=/etc/ssh/keys -o MaxStartups=100"
        );
        let run = ["run", "--detach", "--network=host", "--cap-add=AUDIT_WRITE", &key, &image];
        let container = try_docker(None, &[&run[..], &["sh", "-c", &start]].concat()).unwrap();
        let sshd = Self { container, client };
        eventually("sshd", || {
            output(sshd.ssh(&[], "ada").arg("true")).status.success().then_some(())
        });
        Some(sshd)
    }

    /// Returns an `ssh` command that signs in as this user.
    pub(super) fn ssh(&self, options: &[&str], user: &str) -> Command {
        ssh(self.client.path(), options, &format!("{user}@sshd"))
    }
}

impl Drop for Sshd {
    fn drop(&mut self) {
        try_docker(None, &["rm", "--force", &self.container]).ok();
    }
}
