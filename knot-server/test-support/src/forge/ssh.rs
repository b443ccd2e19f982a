//! Serves repositories with one `sshd` for each connection. It runs nothing but `git shell`.

use std::{
    fs::{self, File},
    io::Write as _,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use tokio::net::TcpListener;

use crate::commands::succeed;

pub(super) const SERVER: &str = "/usr/sbin/sshd";

/// Writes a host key and a configuration into the directory of the repositories. Returns the configuration's path.
pub(super) fn configure(root: &Path) -> PathBuf {
    // As root, `sshd` needs this directory, which only its service creates.
    fs::create_dir_all("/run/sshd").ok();
    let mut generate = Command::new("ssh-keygen");
    succeed(
        generate.args(["-q", "-t", "ed25519", "-N", "", "-f", "host_key"]).current_dir(root),
        &[],
    );
    let (path, root) = (root.join("sshd_config"), root.display());
    let text = format!(
        r#"HostKey {root}/host_key
AuthorizedKeysFile {root}/authorized_keys
AuthenticationMethods publickey
StrictModes no
DisableForwarding yes
PermitTTY no
PermitUserRC no
SetEnv HOME={root}
ForceCommand cd {root} && exec git shell -c "$(echo "$SSH_ORIGINAL_COMMAND" | sed "s|'/|'|")"
"#
    );
    fs::write(&path, text).unwrap();
    path
}

pub(super) fn authorise(root: &Path, key: &str) {
    let file = File::options().create(true).append(true).open(root.join("authorized_keys"));
    writeln!(file.unwrap(), "{}", key.trim()).unwrap();
}

pub(super) async fn serve(listener: TcpListener, configuration: PathBuf) {
    while let Ok((stream, _)) = listener.accept().await {
        let stream = stream.into_std().unwrap();
        stream.set_nonblocking(false).unwrap();
        let socket = OwnedFd::from(stream);
        let mut server = tokio::process::Command::new(SERVER);
        server.args(["-i", "-e", "-f"]).arg(&configuration).kill_on_drop(true);
        server.stdin(socket.try_clone().unwrap()).stdout(socket).stderr(Stdio::null());
        let mut server = server.spawn().unwrap();
        tokio::spawn(async move { server.wait().await });
    }
}
