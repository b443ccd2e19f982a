//! An empty machine: namespaces with their own processes, host name, `/etc`, `/var/lib` and `/run`.
//!
//! Scripts stand in for `sudo`, `apt-get`, `systemctl` and the browser's launcher. `.ci/release` tests the real
//! package under a real systemd.

use std::{
    fs,
    io::Read as _,
    os::unix::{fs::PermissionsExt as _, net::UnixDatagram},
    path::PathBuf,
    process::{Child, Command, Output, Stdio},
};

use knot_test_support::{
    logs::print_if_failed,
    wait::{TIMEOUT, bounded},
};
use tempfile::TempDir;

/// The programs that the recipe needs.
pub(super) const PROGRAMS: [&str; 5] = ["busybox", "curl", "dockerd", "nft", "openssl"];

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/examples");

/// The first process. Like Debian, the machine resolves its own name to loopback.
const BOOT: &str = r#"
mkdir -p ../lib ../bin ../layers
mount -t tmpfs none ../layers
mkdir ../layers/upper ../layers/work
mount -t overlay -o "lowerdir=/etc,upperdir=$ROOT/layers/upper,workdir=$ROOT/layers/work" none /etc
mount --bind ../lib /var/lib
mount --bind ../bin /usr/local/bin
mount -t tmpfs none /run
rm -rf /etc/hosts /etc/resolv.conf /etc/knot /etc/docker
touch /etc/resolv.conf knot_1_all.deb
hostname "$NAME"
{
    echo 127.0.0.1 localhost
    echo 127.0.1.1 "$NAME.example.org" "$NAME"
    for n in 1 2 3; do [ knot$n = "$NAME" ] || echo 10.0.0.$n knot$n.example.org; done
    for n in 1 2 3; do echo 10.0.0.$n knot.example.org; done
} >/etc/hosts
echo
read -r _"#;

/// The engine's image is busybox, under Debian's name.
const APT_GET: &str = r#"
ln -s "$SERVER" /usr/local/bin/knot-server
mkdir -p /etc/systemd/system
cp "$EXAMPLES/knot.service" /etc/systemd/system
case "$ENGINE $*" in dockerd*--no-remove*) ;; *) exit ;; esac
$ENGINE >"$ROOT/dockerd.log" 2>&1 </dev/null &
until docker info >/dev/null 2>&1; do kill -0 $!; sleep 0.1; done
mkdir -p image/bin image/etc image/root image/tmp
cp "$(command -v busybox)" image/bin
for name in sh cat pwd; do ln -s busybox image/bin/$name; done
echo root:x:0:0::/root:/bin/sh >image/etc/passwd
tar -C image -c . | docker import - debian:bookworm-slim"#;

const SYSTEMCTL: &str = r#"
[ "$*" = 'enable --now knot' ]
arguments=$(sed -n 's/^ExecStart=[^ ]* //p' /etc/systemd/system/knot.service)
NOTIFY_SOCKET=$ROOT/notify knot-server $arguments >"$ROOT/server.log" 2>&1 </dev/null &"#;

pub(super) fn is_installed(program: &str) -> bool {
    Command::new(program).arg("--help").output().is_ok()
}

/// A running machine. All its processes end on drop.
pub(crate) struct Machine {
    name: &'static str,
    /// The command of the engine that `apt-get` installs; empty for none.
    pub(crate) engine: &'static str,
    /// The parent of the machine's first process.
    process: Child,
    notices: UnixDatagram,
    root: TempDir,
}

impl Machine {
    /// Starts a machine. `prefix` runs a program in its network.
    pub(super) fn start(name: &'static str, prefix: Vec<String>) -> Self {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        ["home", "scripts"].into_iter().for_each(|name| fs::create_dir(at(name)).unwrap());
        for (name, text) in [
            ("sudo", r#"exec "$@""#),
            ("apt-get", APT_GET),
            ("systemctl", SYSTEMCTL),
            ("browser", r#"echo "$1" >next && mv next url"#),
        ] {
            let script = at("scripts").join(name);
            fs::write(&script, format!("#!/bin/sh -e\n{text}\n")).unwrap();
            fs::set_permissions(script, fs::Permissions::from_mode(0o755)).unwrap();
        }
        let notices = UnixDatagram::bind(at("notify")).unwrap();
        notices.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut boot = Command::new("env");
        boot.args(prefix).args(["unshare", "--mount", "--uts", "--pid", "--mount-proc"]);
        boot.args(["--kill-child", "sh", "-ec", BOOT]).current_dir(at("home"));
        boot.env("NAME", name).env("ROOT", root.path());
        let mut process = boot.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        process.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        // To save time, only the first machine gets an engine by default.
        let engine = if name == "knot1" { "dockerd --storage-driver vfs" } else { "" };
        Self { name, engine, process, notices, root }
    }

    pub(crate) fn home(&self) -> PathBuf {
        self.root.path().join("home")
    }

    /// Starts a line in a shell.
    pub(super) fn spawn(&self, line: &str) -> Child {
        let (id, root) = (self.process.id(), self.root.path());
        let path =
            format!("{}/scripts:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", root.display());
        let mut shell = Command::new("nsenter");
        shell.args(["--target", &id.to_string(), "--net", "--mount", "--uts"]);
        shell.arg(format!("--pid=/proc/{id}/ns/pid_for_children"));
        shell.args(["sh", "-ec", &format!("cd\n{line}")]).env_clear();
        shell.envs([
            ("PATH", &*path),
            ("NAME", self.name),
            ("ENGINE", self.engine),
            ("SERVER", crate::SERVER),
            ("EXAMPLES", EXAMPLES),
        ]);
        shell.envs([("BROWSER", "browser"), ("SSL_CERT_FILE", "/etc/knot/cert.pem")]);
        shell.env("ROOT", root).env("HOME", self.home());
        shell.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    /// Runs a line. Like `systemctl`, it returns once a server that it has started is ready.
    pub(crate) fn run(&self, line: &str) -> Output {
        let shell = self.spawn(line);
        let output = bounded(shell.id(), || shell.wait_with_output().unwrap());
        let mut notice = [0; 256];
        let starts = output.status.success() && line.contains("systemctl enable");
        while starts && !notice.starts_with(b"READY=1") {
            self.notices.recv(&mut notice).expect("the server did not notify systemd");
        }
        output
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        print_if_failed(self.name, &self.root.path().join("server.log"));
        // Killed containers would leave their cgroups behind.
        self.run(
            "[ ! -e /run/docker.sock ] || docker ps --all --quiet | xargs -r timeout 60 docker rm --force",
        );
        // The first process ends when its input closes, and the kernel then kills all others.
        self.process.wait().ok();
    }
}
