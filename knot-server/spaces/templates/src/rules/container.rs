//! Rules for the fields that say how an image becomes a container.

use knot_core::model::{EngineAccess, Persist, PullPolicy};

use super::Validator;
use crate::{
    Platform,
    powers::{self, Power, Request},
};

/// Minimum size of `/dev/shm`, in bytes. A smaller number most likely lacks its unit.
const MIN_SHM_SIZE: u64 = 1 << 20;

impl Validator<'_> {
    /// Checks that the platform can grant each power.
    pub(super) fn powers(&mut self) {
        let template = self.template;
        let platform = &template.platform;
        for Request { power, field, .. } in powers::requests(template) {
            match power {
                Power::Runtime | Power::Privileged | Power::Docker => self.needs_engine(&field),
                Power::Capability | Power::Device | Power::Sudo => self.needs_containers(field),
                Power::Mount if !self.containers() => {
                    let why = format!(
                        "platform {platform} does not support bind mounts: use a volume, or another platform"
                    );
                    self.report(field, why);
                }
                Power::Job if !platform.parse().is_ok_and(Platform::runs_jobs) => {
                    self.report(
                        field,
                        format!("platform {platform} does not run jobs: remove `job`"),
                    );
                }
                Power::Mount | Power::Job => {}
                // Platforms without containers ignore these.
                Power::Network | Power::PublishedPort | Power::PrivateImage => {}
            }
        }
    }

    /// Reports a field unless the platform runs containers.
    pub(super) fn needs_containers(&mut self, field: String) {
        if !self.containers() {
            let platform = &self.template.platform;
            let why = format!("platform {platform} does not run containers: remove this entry");
            self.report(field, why);
        }
    }

    /// Reports a field unless the platform is Docker or Podman.
    fn needs_engine(&mut self, field: &str) {
        if !self.is_docker_or_podman() {
            let why = format!(
                "platform {} does not support `{field}`: remove it, or use docker or podman",
                self.template.platform
            );
            self.report(field, why);
        }
    }

    /// Checks the fields that only Docker and Podman support.
    pub(super) fn engine(&mut self) {
        let template = self.template;
        if template.persist == Persist::All {
            self.needs_engine("persist");
        }
        if !template.declared_services().is_empty() {
            self.needs_engine("services");
        }
        if template.allow_docker && template.network == "host" {
            let why =
                "an engine inside a space would change the firewall of the host: remove `network`";
            self.report("allow_docker", why);
        }
        let runtime = &template.runtime;
        if !runtime.is_empty() && format!("runtime:{runtime}").parse::<EngineAccess>().is_err() {
            let why = format!("invalid runtime `{runtime}`: expected a name such as sysbox-runc");
            self.report("runtime", why);
        }
    }

    /// Checks `pull`, `shm_size` and `entrypoint`.
    pub(super) fn container(&mut self) {
        let template = self.template;
        let platform = &template.platform;
        let fields = [
            ("pull", template.pull.is_some()),
            ("shm_size", template.shm_size.is_some()),
            ("entrypoint", template.entrypoint),
        ];
        for (field, _) in fields.into_iter().filter(|(_, is_set)| *is_set) {
            if !self.containers() {
                let why = format!("platform {platform} does not run containers: remove `{field}`");
                self.report(field, why);
            } else if !template.job.is_empty() {
                let why = format!("`{field}` does not apply to a `job`: set it in the job's task");
                self.report(field, why);
            }
        }
        if template.shm_size.is_some_and(|size| size < MIN_SHM_SIZE) {
            self.report("shm_size", "the size is too small: expected at least 1m");
        }
        if platform.parse() == Ok(Platform::Nomad) {
            if template.entrypoint {
                let why =
                    "Nomad does not tell knot the ENTRYPOINT of an image: write it into `command`";
                self.report("entrypoint", why);
            }
            if template.pull == Some(PullPolicy::Never) {
                self.report(
                    "pull",
                    "Nomad fetches every image that it lacks: expected always or missing",
                );
            }
        }
    }
}
