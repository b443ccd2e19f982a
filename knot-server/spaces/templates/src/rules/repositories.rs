//! Rules for the fields that say which repositories spaces may be created from, and how they run.

use knot_input::{repository::Prefix, ssh_keys};

use super::Validator;

/// Maximum length of `known_hosts`, in bytes.
const MAX_KNOWN_HOSTS_LEN: usize = 16 << 10;

impl Validator<'_> {
    /// Checks `repositories`, `devcontainer` and `known_hosts`.
    pub(super) fn repositories(&mut self) {
        let template = self.template;
        for prefix in &template.repositories {
            if let Err(error) = Prefix::parse(prefix) {
                self.report("repositories", error.to_string());
            }
        }
        self.check("known_hosts", known_hosts(&template.known_hosts));
        if !template.devcontainer {
            return;
        }
        if template.repositories.is_empty() {
            let why =
                "`devcontainer` needs `repositories`: add a line such as `repositories: [\"*\"]`";
            self.report("devcontainer", why);
        }
        // Other platforms ignore `devcontainer.json`.
        if !template.allow_sudo && self.is_docker_or_podman() {
            let why =
                "`devcontainer` lets repositories run commands as root: add `allow_sudo: true`";
            self.report("devcontainer", why);
        }
        for name in template.volumes.keys() {
            self.check(format!("volumes/{name}"), self.unreserved(name));
        }
    }

    /// Refuses the name of a volume that a development container may get.
    pub(super) fn unreserved(&self, volume: &str) -> Result<(), String> {
        if self.template.devcontainer && (volume == "user-home" || volume.starts_with("repo-")) {
            return Err(format!(
                "the volume name {volume} is reserved with `devcontainer`, as are all that begin with \
                 `repo-`: choose another name"
            ));
        }
        Ok(())
    }
}

fn known_hosts(text: &str) -> Result<(), String> {
    if text.len() > MAX_KNOWN_HOSTS_LEN {
        return Err(format!("the value is too long: write at most {MAX_KNOWN_HOSTS_LEN} bytes"));
    }
    if ssh_keys::is_private(text) {
        return Err("this is a private key: paste the output of `ssh-keyscan HOST`".to_owned());
    }
    let is_valid = |line: &str| {
        let words: Vec<_> =
            line.split_whitespace().skip_while(|word| word.starts_with('@')).collect();
        let has_key = matches!(words.as_slice(), [_, _, key, ..] if key.starts_with("AAAA"));
        !line.contains('\0') && (has_key || line.is_empty() || line.starts_with('#'))
    };
    match text.lines().map(str::trim).zip(1..).find(|(line, _)| !is_valid(line)) {
        Some((_, number)) => Err(format!(
            "invalid host key in line {number} of the value: expected HOST TYPE KEY, as \
             `ssh-keyscan HOST` prints it"
        )),
        None => Ok(()),
    }
}
