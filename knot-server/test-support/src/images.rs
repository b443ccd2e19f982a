//! Registries without a password, with images and Features that tests build from this machine's programs.
//!
//! Each is a real `docker-registry`. All serve the same files as the one in [`crate::registry`], which needs a
//! password.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::PermissionsExt as _,
    process::{Command, Stdio},
};

use parking_lot::Mutex;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;
use uuid::Uuid;

use crate::{
    commands::{Process, on, succeed},
    engine::have_programs,
    ports::port,
    registry,
    wait::eventually,
};

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar";
/// The repository from which images take the layers that they share.
const SHARED: &str = "layers";
/// The label with [`Registry::namespace`].
const LABEL: &str = "test.registry";

/// A layer of an image. `images/layer.sh` in this crate's directory says what is in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Layer {
    Base,
    Postgres,
    Docker,
    Glibc,
    Redis,
    Nginx,
    Django,
    Vite,
    /// One small file that no other image has. An engine must download all layers above it again.
    Unique,
}

/// A registry on `localhost`. It is stopped on drop.
pub struct Registry {
    port: u16,
    /// The first segment of its repositories.
    namespace: String,
    /// The prefix of commands that reach it.
    prefix: Vec<String>,
    processes: Vec<Process>,
    _configuration: TempDir,
}

/// A published Feature.
pub struct Feature {
    /// Its name with its tag, as a `devcontainer.json` has it.
    pub id: String,
    /// The digest of its manifest.
    pub digest: String,
}

impl Registry {
    /// Starts a registry on the loopback of each network that a prefix of commands selects. The empty prefix
    /// selects that of this thread. If a program is missing, returns `None`, or panics in CI.
    pub fn start(prefixes: &[Vec<String>]) -> Option<Self> {
        if !have_programs(&["docker-registry", "/bin/busybox", "curl", "git", "ssh"]) {
            return None;
        }
        let (port, configuration) = (port(), tempfile::tempdir().unwrap());
        let file = configuration.path().join("config.yml");
        let text = format!(
            "version: 0.1\nstorage: {{filesystem: {{rootdirectory: {}/images}}}}\n\
             http: {{addr: \"127.0.0.1:{port}\"}}\n",
            registry::directory().display()
        );
        fs::write(&file, text).unwrap();
        let serve = |prefix: &Vec<String>| {
            let mut registry = on(prefix, "docker-registry");
            registry.arg("serve").arg(&file).stdin(Stdio::null());
            let process = registry.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
            let process = Process(process);
            eventually("the registry", || {
                let output = curl(prefix).arg(format!("http://127.0.0.1:{port}/v2/")).output();
                output.unwrap().status.success().then_some(())
            });
            process
        };
        let processes = prefixes.iter().map(serve).collect();
        let (namespace, prefix) = (Uuid::new_v4().simple().to_string(), prefixes[0].clone());
        Some(Self { port, namespace, prefix, processes, _configuration: configuration })
    }

    /// Returns `localhost:PORT`.
    pub fn host(&self) -> String {
        format!("localhost:{}", self.port)
    }

    /// Returns the label of its images as `name=value`. Containers and images that are based on them inherit it.
    pub fn label(&self) -> String {
        format!("{LABEL}={}", self.namespace)
    }

    /// Lets the registry refuse all connections.
    pub fn stop(&mut self) {
        self.processes.clear();
    }

    /// Publishes an image with settings such as `User` and `Labels`. Returns its full name.
    pub fn push_image(&self, name: &str, layers: &[Layer], mut settings: Value) -> String {
        let repository = format!("{}/{name}", self.namespace);
        let layers: Vec<_> = layers.iter().map(|layer| self.layer(&repository, *layer)).collect();
        settings["Labels"][LABEL] = json!(self.namespace);
        let digests: Vec<_> = layers.iter().map(|layer| &layer["digest"]).collect();
        let config = json!({
            "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
            "os": "linux",
            "created": "2026-01-01T00:00:00Z",
            "config": settings,
            "rootfs": {"type": "layers", "diff_ids": digests},
            "history": vec![json!({"created": "2026-01-01T00:00:00Z", "created_by": name}); layers.len()],
        });
        let kind = "application/vnd.oci.image.config.v1+json";
        let config = self.upload(&repository, kind, config.to_string().as_bytes());
        self.publish(&repository, "1", json!({"config": config, "layers": layers}));
        format!("{}/{repository}:1", self.host())
    }

    /// Publishes a Feature under its major version, from its `devcontainer-feature.json` and the commands of its
    /// `install.sh`. The version is 1.0.0 by default.
    pub fn push_feature(&self, name: &str, mut metadata: Value, commands: &str) -> Feature {
        let repository = format!("{}/features/{name}", self.namespace);
        metadata["id"] = json!(name);
        if metadata["version"].is_null() {
            metadata["version"] = json!("1.0.0");
        }
        let archive = archive(&[
            ("devcontainer-feature.json", &metadata.to_string()),
            ("install.sh", &format!("#!/bin/sh\nset -e\n{commands}\n")),
        ]);
        let mut layer =
            self.upload(&repository, "application/vnd.devcontainers.layer.v1+tar", &archive);
        layer["annotations"] =
            json!({"org.opencontainers.image.title": format!("devcontainer-feature-{name}.tgz")});
        let manifest = json!({
            "config": self.upload(&repository, "application/vnd.devcontainers", b"{}"),
            "layers": [layer],
            "annotations": {"dev.containers.metadata": metadata.to_string()},
        });
        let tag = metadata["version"].as_str().unwrap().split('.').next().unwrap();
        let digest = self.publish(&repository, tag, manifest);
        Feature { id: format!("{}/{repository}:{tag}", self.host()), digest }
    }

    /// Adds a layer to a repository, and returns its descriptor. Each shared layer is built once.
    fn layer(&self, repository: &str, layer: Layer) -> Value {
        static BUILT: Mutex<BTreeMap<Layer, Value>> = Mutex::new(BTreeMap::new());
        if layer == Layer::Unique {
            let archive = archive(&[("unique", &Uuid::new_v4().to_string())]);
            return self.upload(repository, LAYER, &archive);
        }
        let upload = || self.upload(SHARED, LAYER, &build(&[layer]));
        let descriptor = BUILT.lock().entry(layer).or_insert_with(upload).clone();
        let digest = descriptor["digest"].as_str().unwrap();
        let url = self.url(&format!("{repository}/blobs/uploads/?mount={digest}&from={SHARED}"));
        self.send("POST", &url, "text/plain", &[]);
        descriptor
    }

    /// Uploads a blob, and returns its descriptor.
    fn upload(&self, repository: &str, media_type: &str, content: &[u8]) -> Value {
        let url = self.url(&format!("{repository}/blobs/uploads/"));
        let headers = self.send("POST", &url, "text/plain", &[]);
        let location = headers.lines().find_map(|line| line.strip_prefix("Location: ")).unwrap();
        let digest = digest(content);
        self.send(
            "PUT",
            &format!("{location}&digest={digest}"),
            "application/octet-stream",
            content,
        );
        json!({"mediaType": media_type, "digest": digest, "size": content.len()})
    }

    /// Publishes a manifest under the tag `1`, and returns its digest.
    fn publish(&self, repository: &str, tag: &str, mut manifest: Value) -> String {
        manifest["schemaVersion"] = json!(2);
        manifest["mediaType"] = json!(MANIFEST);
        let (url, text) =
            (self.url(&format!("{repository}/manifests/{tag}")), manifest.to_string());
        self.send("PUT", &url, MANIFEST, text.as_bytes());
        digest(text.as_bytes())
    }

    fn url(&self, path: &str) -> String {
        format!("http://127.0.0.1:{}/v2/{path}", self.port)
    }

    /// Sends a request that must succeed, and returns the headers of the response.
    fn send(&self, method: &str, url: &str, media_type: &str, body: &[u8]) -> String {
        let mut curl = curl(&self.prefix);
        curl.args(["--request", method, "--include", "--data-binary", "@-", url]);
        curl.args(["--header", &format!("content-type: {media_type}")]);
        String::from_utf8(succeed(&mut curl, body)).unwrap()
    }
}

/// Returns the name that an image or a Feature has in the registry that needs a password, and starts that registry.
pub fn private(name: &str) -> String {
    assert!(registry::start());
    format!("localhost:{}/{}", registry::address().port(), name.split_once('/').unwrap().1)
}

/// Gives the engine at `host`, or this machine's, an image that has only [`Layer::Base`].
pub fn import_base(host: Option<&str>, name: &str) {
    import(host, name, &[Layer::Base], &[]);
}

/// Like [`import_base`], with the files of these layers, and with further options of `docker import`.
pub fn import(host: Option<&str>, name: &str, layers: &[Layer], options: &[&str]) {
    let mut import = Command::new("docker");
    import
        .envs(host.map(|host| ("DOCKER_HOST", host)))
        .arg("import")
        .args(options)
        .args(["-", name]);
    succeed(&mut import, &build(layers));
}

fn build(layers: &[Layer]) -> Vec<u8> {
    let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/images/layer.sh"));
    succeed(script.args(layers.iter().map(|layer| format!("{layer:?}").to_lowercase())), &[])
}

fn curl(prefix: &[String]) -> Command {
    let mut curl = on(prefix, "curl");
    curl.args(["--silent", "--show-error", "--fail", "--noproxy", "*"]);
    curl
}

fn digest(content: &[u8]) -> String {
    let hash = hex::encode(Sha256::digest(content));
    format!("sha256:{hash}")
}

/// Returns a tar archive whose names begin with `./`, like those of published Features.
fn archive(files: &[(&str, &str)]) -> Vec<u8> {
    let directory = tempfile::tempdir().unwrap();
    fs::set_permissions(&directory, fs::Permissions::from_mode(0o755)).unwrap();
    for (name, content) in files {
        fs::write(directory.path().join(name), content).unwrap();
    }
    succeed(Command::new("tar").args(["--create", "."]).current_dir(&directory), &[])
}
