//! One MariaDB server.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
};

use crate::{
    PASSWORD,
    process::{Process, find, hosts, output},
};

/// Options for a small server that starts fast. Commits stay durable.
const OPTIONS: [&str; 6] = [
    "--no-defaults",
    "--skip-name-resolve",
    "--innodb-log-file-size=16M",
    "--innodb-buffer-pool-size=64M",
    "--innodb-use-native-aio=OFF",
    "--innodb-file-per-table=OFF",
];

/// The directory of the scripts that the server may run.
const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts");

/// The paths and contents of files.
type Files = Vec<(PathBuf, Vec<u8>)>;

/// A MariaDB server with the database `knot` and the user `knot`.
#[derive(Debug)]
pub struct MariaDb(Process);

impl MariaDb {
    /// Starts a server.
    pub fn start() -> Option<Self> {
        Self::start_with(&[])
    }

    /// Starts a server with more options of `mariadbd`.
    pub fn start_with(options: &[&str]) -> Option<Self> {
        let server = Self::start_empty(options)?;
        server.create_user_and_database();
        Some(server)
    }

    /// Starts a server that has only the system tables.
    pub(crate) fn start_empty(options: &[&str]) -> Option<Self> {
        let mut process = Process::new("mariadbd")?;
        find("mariadb")?;
        let (dir, port) = (process.dir().to_owned(), process.port());
        for (path, content) in system_tables(&find("mariadb-install-db")?) {
            let path = dir.join("data").join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        process.command.env("PATH", format!("{SCRIPTS}:{}", env::var("PATH").unwrap()));
        // The server ignores `--user` unless root starts it.
        process.command.args(OPTIONS).args(["--user=root", "--bind-address=127.0.0.1"]);
        process.command.args(paths(&dir)).arg(format!("--socket={}/socket", dir.display()));
        process
            .command
            .args([format!("--port={port}"), format!("--server-id={port}")])
            .args(options);
        let mut server = Self(process);
        server.restart();
        Some(server)
    }

    pub(crate) fn create_user_and_database(&self) {
        self.sql(&format!(
            "CREATE DATABASE knot; CREATE USER knot IDENTIFIED BY '{PASSWORD}';
             GRANT CREATE, SELECT, INSERT, UPDATE, DELETE ON knot.* TO knot"
        ));
    }

    /// Returns the URL of the store.
    pub fn url(&self) -> String {
        url([self])
    }

    /// Returns the TCP port.
    pub fn port(&self) -> u16 {
        self.0.port()
    }

    /// Runs statements as root, and returns their rows.
    pub fn sql(&self, statements: &str) -> String {
        output(&mut self.client(statements)).unwrap()
    }

    /// Kills the server with SIGKILL.
    pub fn kill(&mut self) {
        self.0.kill();
    }

    /// Kills the server if it runs, and starts it with the same data and port.
    pub fn restart(&mut self) {
        self.0.start(self.client("SHOW DATABASES"));
    }

    /// Returns whether a status variable has the given value.
    pub(crate) fn has_status(&self, name: &str, value: &str) -> bool {
        self.sql(&format!("SHOW STATUS LIKE '{name}'")).ends_with(&format!("\t{value}"))
    }

    fn client(&self, statements: &str) -> Command {
        let mut client = Command::new("mariadb");
        client.args(["--no-defaults", "--user=root", "--skip-ssl", "--connect-timeout=60", "-N"]);
        client.arg("--socket").arg(self.0.dir().join("socket")).args(["--execute", statements]);
        client
    }
}

pub(crate) fn url<'a>(servers: impl IntoIterator<Item = &'a MariaDb>) -> String {
    format!("mysql://knot:{PASSWORD}@{}/knot", hosts(servers.into_iter().map(MariaDb::port)))
}

/// Returns the options that keep all files in `dir`. A starting server deletes all temporary tables
/// that it finds, even those of other servers.
fn paths(dir: &Path) -> [String; 2] {
    [format!("--datadir={}/data", dir.display()), format!("--tmpdir={}", dir.display())]
}

/// Returns the files of a new data directory. The installer is slow, so it runs only once.
fn system_tables(installer: &Path) -> &'static Files {
    static FILES: OnceLock<Files> = OnceLock::new();
    FILES.get_or_init(|| {
        let dir = tempfile::tempdir().unwrap();
        let options = ["--auth-root-authentication-method=normal", "--skip-test-db"];
        output(Command::new(installer).args(OPTIONS).args(options).args(paths(dir.path())))
            .unwrap();
        let data = dir.path().join("data");
        let entries = fs::read_dir(&data).unwrap().chain(fs::read_dir(data.join("mysql")).unwrap());
        let files = entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_file());
        files
            .map(|path| (path.strip_prefix(&data).unwrap().into(), fs::read(path).unwrap()))
            .collect()
    })
}
