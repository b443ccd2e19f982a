//! Rules for the fields that say how an image becomes a container.

use knot_core::model::{EngineAccess, Persist, PullPolicy};

use super::Validator;
use crate::Platform;

/// Minimum size of `/dev/shm`, in bytes. A smaller number most likely lacks its unit.
const MIN_SHM_SIZE: u64 = 1 << 20;

impl Validator<'_> {
    /// Checks the fields that only Docker and Podman support.
    pub(super) fn engine(&mut self) {
        let template = self.template;
        let fields = [
            ("runtime", !template.runtime.is_empty()),
            ("privileged", template.privileged),
            ("allow_docker", template.allow_docker),
            ("persist", template.persist == Persist::All),
            ("services", !template.declared_services().is_empty()),
        ];
        for (field, is_set) in fields {
            if is_set && !self.is_docker_or_podman() {
                let why = format!(
                    "platform {} does not support `{field}`: remove it, or use docker or podman",
                    template.platform
                );
                self.report(field, why);
            }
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
