//! Detects a Docker engine, creates an image and a network for tests, and removes what they leave.

use std::{
    net::IpAddr,
    process::{Command, Stdio},
};

use crate::{budget, debian::try_docker};

/// Returns `works`. If it is false, prints that the test is skipped, or panics in CI.
pub fn have(what: &str, works: bool) -> bool {
    if !works {
        assert!(std::env::var_os("CI").is_none(), "{what} is missing: CI must have it");
        println!("SKIPPED: {what} is missing");
    }
    works
}

/// Returns whether these programs are installed, like [`have`].
pub fn have_programs(programs: &[&str]) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_installed = |name| std::env::split_paths(&path).any(|place| place.join(name).exists());
    programs.iter().all(|name| have(name, is_installed(name)))
}

/// Returns whether this process may mount file systems and create networks, like [`have`]. Root in a
/// container may not.
pub fn have_privileges() -> bool {
    let tried = Command::new("unshare").args(["--mount", "--net", "true"]).output();
    have("root with all capabilities", tried.is_ok_and(|output| output.status.success()))
}

/// Returns whether a Docker engine responds, and takes its cost from the [`budget`].
pub fn have_docker() -> bool {
    budget::take_engine();
    let info = Command::new("docker").arg("info").output();
    have("a Docker engine", info.is_ok_and(|output| output.status.success()))
}

/// Removes the networks and agents that the killed servers of a cluster have kept on Docker and Podman.
pub fn remove_kept(cluster: uuid::Uuid) {
    let filter = format!("--filter label=knot.cluster={cluster}");
    let podman = format!("podman --url {}", crate::podman::address());
    let script = format!(
        "docker network prune --force {filter}; {podman} network prune --force {filter}; \
         docker volume rm $(docker volume ls --quiet {filter} --filter label=knot.agent)"
    );
    Command::new("sh").args(["-c", &script]).output().ok();
}

/// Returns the ids of the containers, volumes, networks or images with a label, such as `name=value`. The
/// engine is at `host`, or else this machine's Docker.
pub fn labelled(host: Option<&str>, kind: &str, label: &str) -> Vec<String> {
    let filter = format!("--filter=label={label}");
    let mut list = vec![kind, "ls", "--quiet", &filter];
    list.extend(["container", "image"].contains(&kind).then_some("--all"));
    try_docker(host, &list).unwrap_or_default().lines().map(str::to_owned).collect()
}

/// Removes the containers, volumes, networks and images that have one of these labels.
pub fn remove_labelled(host: Option<&str>, labels: &[String]) {
    let kinds: [(&str, &[&str]); 4] = [
        ("container", &["--force", "--volumes"]),
        ("volume", &[]),
        ("network", &[]),
        ("image", &["--force"]),
    ];
    for (kind, options) in kinds {
        // An image stays until those that are based on it are gone.
        let mut before = usize::MAX;
        loop {
            let ids: Vec<_> = labels.iter().flat_map(|label| labelled(host, kind, label)).collect();
            if ids.is_empty() || ids.len() >= before {
                break;
            }
            before = ids.len();
            let ids: Vec<_> = ids.iter().map(String::as_str).collect();
            try_docker(host, &[&[kind, "rm"], options, &ids].concat()).ok();
        }
    }
}

/// A Docker network without containers, which is removed on drop. It gives this machine an address that
/// containers on all other networks reach, and other machines do not.
pub struct Bridge {
    name: String,
    pub address: IpAddr,
}

impl Bridge {
    pub fn create() -> Self {
        let name = format!("knot-test-{}", uuid::Uuid::new_v4().simple());
        try_docker(None, &["network", "create", &name]).unwrap();
        let format = "--format={{(index .IPAM.Config 0).Gateway}}";
        let address = try_docker(None, &["network", "inspect", format, &name]).unwrap();
        Self { name, address: address.parse().unwrap() }
    }
}

impl Drop for Bridge {
    fn drop(&mut self) {
        try_docker(None, &["network", "rm", &self.name]).ok();
    }
}

/// An empty image, which is removed on drop.
pub struct EmptyImage(String);

impl EmptyImage {
    pub fn make() -> Self {
        let name = format!("knot-test-{}:1", uuid::Uuid::new_v4().simple());
        let mut import = Command::new("docker")
            .args(["import", "-", &name])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        // An empty tar archive is two empty blocks.
        std::io::Write::write_all(&mut import.stdin.take().unwrap(), &[0; 1_024]).unwrap();
        assert!(import.wait().unwrap().success());
        Self(name)
    }

    pub fn name(&self) -> &str {
        &self.0
    }
}

impl Drop for EmptyImage {
    fn drop(&mut self) {
        Command::new("docker")
            .args(["rmi", "--force", &self.0])
            .stdout(Stdio::null())
            .status()
            .ok();
    }
}
