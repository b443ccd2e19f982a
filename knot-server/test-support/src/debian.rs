//! Images of a real Debian system. `.ci/tools` makes its files with `debootstrap`.

use std::{
    fs::File,
    process::{Command, Stdio},
};

use parking_lot::Mutex;

use crate::tools::tool;

/// The `PATH` of the images. `/opt/tool/bin` has the program `tool`.
pub const PATH: &str = "/opt/tool/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Runs the `docker` command for the engine at `host`, or for this machine's. Returns its output,
/// or its error.
pub fn try_docker(host: Option<&str>, arguments: &[&str]) -> Result<String, String> {
    let output = docker_command(host).args(arguments).stdin(Stdio::null()).output().unwrap();
    let [out, errors] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    if output.status.success() { Ok(out.trim().to_owned()) } else { Err(errors) }
}

fn docker_command(host: Option<&str>) -> Command {
    let mut docker = Command::new("docker");
    docker.envs(host.map(|host| ("DOCKER_HOST", host)));
    docker
}

/// Returns the name of an image whose `USER` is `user`; `None` if `.ci/tools` has not run. The
/// system has the account `ada` with the number 1500.
///
/// The image stays on the engine, because an import takes long.
pub fn image(host: Option<&str>, user: &str) -> Option<String> {
    static IMPORTING: Mutex<()> = Mutex::new(());
    let files = File::open(tool("debian.tar")?).unwrap();
    let version = files.metadata().unwrap().modified().unwrap();
    let version = version.duration_since(std::time::UNIX_EPOCH).unwrap().as_secs();
    let image = format!("localhost/knot-test-debian:{version}-{}", user.replace(':', "."));
    let _importing = IMPORTING.lock();
    // Each user gets an import, since Podman 4 rejects the request of `docker commit`.
    if try_docker(host, &["image", "inspect", &image]).is_err() {
        let changes = [format!("--change=USER {user}"), format!("--change=ENV PATH={PATH}")];
        let mut import = docker_command(host);
        import.arg("import").args(changes).args(["-", &image]).stdin(files);
        let output = import.output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    Some(image)
}
