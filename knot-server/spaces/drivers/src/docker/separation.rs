//! Brings the [firewall](super::firewall) rule into the network namespace that has the bridges of users.
//!
//! A rootless engine has a namespace of its own, and a remote one is out of the server's reach. There, an errand
//! installs the rule. Podman's own isolation is not enough: version 4.3 forgets it once a network is inspected.
//!
//! The namespace of rootless Podman exists only while a container has a network. So the driver lets
//! Podman connect a space's container, installs the rule, and only then starts that container.
//! Later starts skip this while such a space still runs.
//!
//! Each trial installs the rule again.

use std::{collections::VecDeque, time::Duration};

use bollard::models::ContainerInspectResponse;
use knot_core::agent::trial::Task;
use knot_engine::{InstanceSpec, StartError};
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;

use super::{
    Docker,
    container::Role,
    engine::{
        Client, EngineResult, Profile,
        failure::{engine_message, refusal},
    },
    errand, firewall,
};

/// How long the profile of an engine is valid.
const PROFILE_LIFETIME: Duration = Duration::from_secs(5 * 60);
/// Maximum number of witnesses.
const MAX_WITNESSES: usize = 8;
const ACTION: &str = "separate the networks of users";

/// A driver's knowledge of its engine's firewall.
#[derive(Default)]
pub(super) struct Separation {
    profile: Mutex<Option<(Profile, Instant)>>,
    /// The ids and start times of containers that began under an errand's rule. While one of them runs, the
    /// namespace with the rule exists.
    witnesses: Mutex<VecDeque<(String, String)>>,
}

/// Shows that an errand's rule was in place before the start of a container.
pub(super) struct Installed;

impl Separation {
    /// Lets a started container spare later starts their errand.
    pub(super) fn add_witness(&self, _: Installed, details: &ContainerInspectResponse) {
        let mut witnesses = self.witnesses.lock();
        if witnesses.len() >= MAX_WITNESSES {
            witnesses.pop_back();
        }
        witnesses.extend(current_run(details));
    }

    /// Makes the next start ask the engine, and install the rule again.
    pub(super) fn forget(&self) {
        self.profile.lock().take();
        self.witnesses.lock().clear();
    }

    async fn has_witness(&self, client: &Client) -> bool {
        let witnesses = self.witnesses.lock().clone();
        for witness in witnesses {
            let details = client.inspect(&witness.0).await.ok().flatten();
            if details.as_ref().and_then(current_run).as_ref() == Some(&witness) {
                return true;
            }
            self.witnesses.lock().retain(|other| *other != witness);
        }
        false
    }
}

/// Returns the id and the start time of a container that runs.
fn current_run(details: &ContainerInspectResponse) -> Option<(String, String)> {
    let state = details.state.as_ref().filter(|state| state.running == Some(true))?;
    details.id.clone().zip(state.started_at.clone())
}

impl Docker {
    pub(super) async fn profile(&self, client: &Client) -> EngineResult<Profile> {
        let last = self.separation.profile.lock().clone();
        if let Some((profile, _)) = last.filter(|(_, time)| time.elapsed() < PROFILE_LIFETIME) {
            return Ok(profile);
        }
        let profile = client.profile().await?;
        *self.separation.profile.lock() = Some((profile.clone(), Instant::now()));
        Ok(profile)
    }

    /// Installs the rule for a complete container that has not started, unless the server's own rule suffices.
    /// `has_own_rule` says whether the server's machine has the rule.
    pub(super) async fn separate(
        &self,
        client: &Client,
        container: &str,
        has_own_rule: bool,
    ) -> Result<Option<Installed>, StartError> {
        let (failed, is_podman) = (self.failed(ACTION), client.about.is_podman);
        let profile = match self.profile(client).await {
            Ok(profile) => profile,
            Err(failure) if is_podman => return Err(failed(failure).into()),
            // Docker has rules of its own, and the next start asks again.
            Err(_) => return Ok(None),
        };
        let is_here = rustix::system::uname().nodename().to_bytes() == profile.host_name.as_bytes();
        if !profile.is_rootless && is_here && has_own_rule {
            return Ok(None);
        }
        if !profile.is_rootless && !is_podman {
            // Docker's own rules have only short gaps.
            firewall::advise("the server cannot change the firewall of the engine's machine");
            return Ok(None);
        }
        // That namespace exists only while a container has a network, so no operator can prepare it.
        let is_required = profile.is_rootless && is_podman;
        if is_required {
            let initialised = client.initialise_on_podman(container).await;
            initialised.map_err(|failure| self.flavour.start(failure))?;
        }
        if self.separation.has_witness(client).await {
            return Ok(Some(Installed));
        }
        let mut network = "host".to_owned();
        if is_required {
            let own = client.namespace_on_podman(container).await.map_err(failed)?;
            network = format!("ns:{}", rootless_namespace(&client.about.version, &profile, &own));
        }
        match Box::pin(self.install_rule(client, &network)).await {
            Ok(()) => Ok(Some(Installed)),
            Err(failure) if is_required => {
                let cause = format!(
                    "{}; if this happens again, load the kernel module nft_fib_ipv4 and remove \
                     `static_dir` from containers.conf, or run Podman as root",
                    engine_message(&failure)
                );
                Err(self.flavour.unknown(ACTION, cause).into())
            }
            Err(failure) => {
                firewall::advise(&engine_message(&failure));
                Ok(None)
            }
        }
    }

    async fn install_rule(&self, client: &Client, network: &str) -> EngineResult<()> {
        let request = firewall::request();
        let task = Task::Firewall { request: request.bytes().to_vec() };
        let installer = self.errand(client, Role::Firewall, network, &task).await?;
        let replies = async {
            client.start(&installer.name).await?;
            errand::result::<Vec<u8>>(client, &installer.name).await
        };
        let replies = replies.await;
        installer.remove(client).await;
        let checked = request.check(&replies?);
        checked.map_err(|error| refusal(&format!("the kernel refuses the firewall rule: {error}")))
    }
}

/// Returns whether a user's programs can listen on the user's network in an instance. Gates and helpers for files
/// listen on nothing, and owners must always reach their files.
pub(super) fn is_exposed(spec: &InstanceSpec) -> bool {
    spec.network.is_none()
        && spec.outgoing.is_none()
        && (spec.launch.builder || !spec.launch.helper)
}

/// Returns the path of the namespace with the bridges of a rootless Podman, which its API does not reveal.
/// `of_container` is the path of any container's namespace.
fn rootless_namespace(version: &str, profile: &Profile, of_container: &str) -> String {
    if !version.starts_with("4.") {
        return format!("{}/networks/rootless-netns/rootless-netns", profile.run_root);
    }
    let hash = Sha256::digest(format!("{}/libpod", profile.graph_root));
    let (directory, _) = of_container.rsplit_once('/').unwrap_or_default();
    format!("{directory}/rootless-netns-{}", hex::encode(hash.split_at(10).0))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_namespace_of_rootless_podman_depends_on_its_version() {
        let (graph_root, run_root) = ("/graph".to_owned(), "/run/own".to_owned());
        let profile = Profile { graph_root, run_root, ..Profile::default() };
        let path = |version| rootless_namespace(version, &profile, "/run/user/7/netns/netns-1");
        assert_eq!(path("4.3.1"), "/run/user/7/netns/rootless-netns-529ca36b5f82b61bc4ad");
        assert_eq!(path("5.8.2"), "/run/own/networks/rootless-netns/rootless-netns");
    }

    #[test]
    fn a_witness_counts_only_during_one_run() {
        let run = |is_running: bool, since: &str| {
            let details = json!({"Id": "a", "State": {"Running": is_running, "StartedAt": since}});
            current_run(&serde_json::from_value(details).unwrap())
        };
        assert_ne!(run(true, "1"), run(true, "2"));
        assert_eq!(run(false, "1"), None);
    }

    #[test]
    fn builders_need_the_rule_but_helpers_for_files_do_not() {
        let mut spec = InstanceSpec::default();
        assert!(is_exposed(&spec));
        spec.launch.helper = true;
        assert!(!is_exposed(&spec));
        spec.launch.builder = true;
        assert!(is_exposed(&spec));
    }
}
