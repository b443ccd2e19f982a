//! Lets a helper reach a system: through its processes while it runs, and otherwise through its root.
//!
//! An agent that is not root cannot read all files, and a service has no agent. There, the helper
//! shares the container's processes, and reads `/proc/1/root`.

use std::time::Duration;

use knot_core::agent::system::{COVERED_VARIABLE, MOUNTED_ROOT};
use knot_engine::{Error, State};
use serde_json::Value;
use tokio::sync::OwnedMutexGuard;
use uuid::Uuid;

use super::root::Root;
use crate::docker::{
    Docker,
    container::Container,
    engine::{Client, failure::refusal},
    names::Claim,
};

/// How often to check whether a helper still needs a root.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A system that no start can change while its helper is created.
pub(in crate::docker) struct Visit {
    way: Way,
    _guard: OwnedMutexGuard<()>,
}

enum Way {
    /// With the id of its container.
    Running(String),
    Mounted(Box<Root>),
}

impl Docker {
    pub(in crate::docker) async fn visit(
        &self,
        client: &Client,
        system: Uuid,
    ) -> Result<Visit, Error> {
        let (failed, guard) = (self.failed("open the system"), self.systems.lock(system).await);
        let kept = self.settle(client, system).await.map_err(failed)?;
        let kept = kept.ok_or_else(|| failed(refusal("it has no container")))?;
        let way = match kept.is_running && kept.name.claim != Claim::Nobody {
            true => Way::Running(kept.container),
            false => Way::Mounted(Box::new(
                self.mount_root(client, &kept.container).await.map_err(failed)?,
            )),
        };
        Ok(Visit { way, _guard: guard })
    }
}

impl Visit {
    /// Returns the container whose processes the helper must share.
    pub(in crate::docker) fn running(&self) -> Option<&str> {
        match &self.way {
            Way::Running(container) => Some(container),
            Way::Mounted(_) => None,
        }
    }

    /// Gives a helper the root of a system that does not run.
    pub(in crate::docker) fn equip(&self, helper: &mut Container<'_>) {
        let Way::Mounted(root) = &self.way else { return };
        helper.mounts.push(root.at(MOUNTED_ROOT));
        helper.visited_root = Some(root.container.clone());
        let points = Value::from(root.mount_points.clone());
        helper.program.env.get_or_insert_default().push(format!("{COVERED_VARIABLE}={points}"));
    }

    /// Unlocks the system, and keeps its root mounted as long as a helper runs.
    pub(in crate::docker) fn last_for(self, client: &Client, helper: &str) {
        let Way::Mounted(root) = self.way else { return };
        let (client, helper) = (client.clone(), helper.to_owned());
        tokio::spawn(async move {
            while matches!(client.state(&helper).await, Ok(Some(State::Running))) {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
            drop(root);
        });
    }
}
