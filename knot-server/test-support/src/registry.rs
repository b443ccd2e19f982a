//! An image registry for the suite, on loopback. It requires a user name and a password.

use std::{
    fs,
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::OnceLock,
    time::Instant,
};

use rustix::process::getpid;

use crate::{ports::port, wait::TIMEOUT};

pub const USER: &str = "builder";
pub const PASSWORD: &str = "open sesame";
/// A second user, with a password that differs in the two alphabets of base64.
pub const ODD_USER: [&str; 2] = ["odd", "wh?t?s?up? >>> ~~~ äÿÿ€"];
/// The htpasswd lines for [`USER`] and [`ODD_USER`].
const HTPASSWD: &str = "builder:$2y$05$abcdefghijklmnopqrstuupx2xBUC4954936wVIjyyPHmUBFu0wCW\n\
                        odd:$2y$05$abcdefghijklmnopqrstuuMvSZfMEcwV8bLQkr1jeQk8/LaJ.bOG6\n";
/// Size of the image's data in bytes.
const DATA_SIZE: usize = 24_000_000;

/// Returns the address of the registry, which may not run yet: Podman's configuration needs the
/// address first.
///
/// The port is outside the ephemeral range. Otherwise a client that waits for the registry could
/// connect to itself.
pub fn address() -> SocketAddr {
    static ADDRESS: OnceLock<SocketAddr> = OnceLock::new();
    *ADDRESS.get_or_init(|| ([127, 0, 0, 1], port()).into())
}

/// Starts the registry on the first call. Returns whether it is installed, which it must be in CI.
pub fn start() -> bool {
    static STARTED: OnceLock<bool> = OnceLock::new();
    *STARTED.get_or_init(|| {
        if !crate::engine::have_programs(&["docker-registry", "/bin/busybox"]) {
            return false;
        }
        let directory = directory();
        fs::write(directory.join("htpasswd"), HTPASSWD).unwrap();
        let configuration = directory.join("config.yml");
        let text = format!(
            "version: 0.1\nlog: {{level: error}}\n\
             storage: {{filesystem: {{rootdirectory: {0}/images}}}}\n\
             http: {{addr: \"{1}\"}}\n\
             auth: {{htpasswd: {{realm: tests, path: {0}/htpasswd}}}}\n",
            directory.display(),
            address()
        );
        fs::write(&configuration, text).unwrap();
        // The registry ends with the thread that starts it, and this thread waits for the registry.
        std::thread::spawn(move || {
            let mut registry = Command::new("setpriv");
            registry.args(["--pdeathsig", "TERM", "docker-registry", "serve"]).arg(configuration);
            let log = fs::File::create(directory.join("log")).unwrap();
            registry.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).status().unwrap();
        });
        let started = Instant::now();
        while TcpStream::connect(address()).is_err() {
            assert!(started.elapsed() < TIMEOUT, "the registry does not start");
            std::thread::yield_now();
        }
        true
    })
}

/// Returns the directory whose `images` all registries of this program serve.
pub(crate) fn directory() -> &'static Path {
    static DIRECTORY: OnceLock<PathBuf> = OnceLock::new();
    DIRECTORY.get_or_init(|| {
        remove_stale_directories();
        let name = format!("knot-registry-{}", getpid().as_raw_nonzero());
        let directory = std::env::temp_dir().join(name);
        fs::create_dir_all(&directory).unwrap();
        directory
    })
}

/// Removes the directories of test processes that have ended.
fn remove_stale_directories() {
    for entry in fs::read_dir(std::env::temp_dir()).unwrap().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let id = name.strip_prefix("knot-registry-");
        if id.is_some_and(|id| !Path::new("/proc").join(id).exists()) {
            fs::remove_dir_all(entry.path()).ok();
        }
    }
}

/// Returns an image layer with busybox and enough data to make the download take a while.
///
/// Each layer is different. An engine would not download one that it has from another test.
pub fn layer() -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    tar.append_path_with_name("/bin/busybox", "bin/busybox").unwrap();
    // Pseudorandom data, which does not compress.
    let mut word = uuid::Uuid::new_v4().as_u64_pair().0;
    let words = std::iter::repeat_with(|| {
        word = word.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        word.to_le_bytes()
    });
    let data: Vec<u8> = words.flatten().take(DATA_SIZE).collect();
    let mut header = tar::Header::new_gnu();
    header.set_size(DATA_SIZE as u64);
    header.set_mode(0o644);
    tar.append_data(&mut header, "data", &data[..]).unwrap();
    tar.into_inner().unwrap()
}
