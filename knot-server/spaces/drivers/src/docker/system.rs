//! Systems: containers that outlast a stop.
//!
//! An engine cannot change most settings of a container. If a start needs other ones, the driver creates another
//! container from the system's image, and a job carries the changes over. At every moment one of these has all files:
//! the container with the lowest serial number, or else the volume.
//!
//! A new container gets the system's name only when it is complete, with a higher serial number.
//! Docker changes limits and a re-created network in place. A container without a generation and a
//! config hash in its name is not an instance.

mod adjust;
mod aside;
mod base;
mod boot;
mod containers;
mod earlier;
pub(super) mod hold;
mod job;
mod link;
mod provide;
mod root;
mod ship;
mod untouched;
mod visit;

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Weak},
};

use bollard::models::ExecConfig;
use futures_util::future::BoxFuture;
use knot_core::model::SystemVolume;
use knot_engine::{
    Aside, Error, Fit, FoundVolume, InstanceSpec, Progress, Room, StartError, Systems, VolumeError,
    VolumeSpec, instance::CLUSTER,
};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use uuid::Uuid;

use self::containers::Kept;
pub(super) use self::visit::Visit;
use super::{
    Docker,
    engine::{Client, EngineResult, Flavour},
    image,
    names::Claim,
    volume,
};

/// Maximum number of containers that each part of [`Memory`] knows.
const MAX_REMEMBERED: usize = 4_096;

/// The state that a driver has about systems.
#[derive(Default)]
pub(super) struct Memory {
    locks: Mutex<HashMap<Uuid, Weak<tokio::sync::Mutex<()>>>>,
    /// The containers that have got the agent of this server.
    have_agent: Mutex<HashSet<String>>,
    /// The user, directory and variables of each service. Its container's settings lack them.
    services: Mutex<HashMap<String, ExecConfig>>,
}

impl Memory {
    /// Waits for the lock of a system. The holder of a space's own system may also wait for those of its services.
    async fn lock(&self, system: Uuid) -> OwnedMutexGuard<()> {
        let lock = {
            let mut all = self.locks.lock();
            all.retain(|_, lock| lock.strong_count() > 0);
            let lock = all.get(&system).and_then(Weak::upgrade).unwrap_or_default();
            all.insert(system, Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }

    fn trust_agent(&self, container: &str) {
        let mut have_agent = self.have_agent.lock();
        if have_agent.len() >= MAX_REMEMBERED {
            have_agent.clear();
        }
        have_agent.insert(container.to_owned());
    }

    /// Makes the next start of a container copy the agent again. Programs in it may have damaged that.
    pub(super) fn distrust_agent(&self, container: &str) {
        self.have_agent.lock().remove(container);
    }

    /// Returns the settings with which a command runs like the service in a container.
    pub(super) fn like_service(&self, container: &str) -> ExecConfig {
        self.services.lock().get(container).cloned().unwrap_or_default()
    }
}

impl Docker {
    /// Returns whether a volume stands for a system that is a container.
    pub(super) async fn is_container(
        &self,
        client: &Client,
        volume: &VolumeSpec,
    ) -> Result<bool, Error> {
        if !matches!(SystemVolume::parse(&volume.name), Some(SystemVolume::Current(_))) {
            return Ok(false);
        }
        Ok(self.kept(client, volume.id).await.map_err(self.failed("look for a system"))?.is_some())
    }

    pub(super) async fn list_volumes_and_systems(
        &self,
        client: &Client,
    ) -> EngineResult<Vec<FoundVolume>> {
        // In this order, because a start creates the container before it removes the volume.
        let mut all = volume::list(client, self.owner.cluster).await?;
        for one in Kept::all(client, &[format!("{CLUSTER}={}", self.owner.cluster)]).await? {
            if !all.iter().any(|found| found.id == one.name.id) {
                all.push(FoundVolume {
                    id: one.name.id,
                    created_by: one.creator(),
                    name: one.name.to_string(),
                });
            }
        }
        Ok(all)
    }

    pub(super) async fn remove_volume_or_system(
        &self,
        client: &Client,
        id: Uuid,
    ) -> Result<(), VolumeError> {
        let failed = self.failed("remove a volume");
        let guard = self.systems.lock(id).await;
        if let Some(kept) = self.kept(client, id).await.map_err(failed)?
            && kept.name.claim != Claim::Nobody
        {
            return Err(VolumeError::InUse { volume: id, by: kept.name.to_string() });
        }
        // A packed system and previous changes hold an image too.
        self.remove_system(client, id).await.map_err(failed)?;
        drop(guard);
        let removed = volume::remove(client, self.owner, id).await;
        if !matches!(removed, Err(VolumeError::InUse { .. })) {
            return removed;
        }
        // A stopped container holds on to its volumes.
        let (name, cluster) =
            (volume::name(self.owner, id), format!("{CLUSTER}={}", self.owner.cluster));
        for one in Kept::all(client, &[cluster]).await.map_err(failed)? {
            if one.name.claim == Claim::Nobody && one.volumes.contains(&name) {
                self.detach_unclaimed(client, one.name.id).await.map_err(failed)?;
            }
        }
        volume::remove(client, self.owner, id).await
    }
}

impl Systems for Docker {
    fn is_unpacked(&self, system: Uuid) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(self.ask("look for a system", move |client| async move {
            Ok(self.kept(&client, system).await?.is_some())
        }))
    }

    fn examine<'a>(
        &'a self,
        spec: &'a InstanceSpec,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<Fit, StartError>> {
        Box::pin(async move {
            let Some(system) = &spec.system else { return Ok(Fit::Current) };
            let client = self.client().await.map_err(self.failed("look for a system"))?;
            let image = image::ensure(&client, spec, progress).await?;
            Ok(self.compare(&client, spec, system, &image, progress).await?.fit)
        })
    }

    fn set_aside<'a>(
        &'a self,
        system: Uuid,
        into: &'a VolumeSpec,
        _image: &'a str,
    ) -> BoxFuture<'a, Result<Aside, StartError>> {
        Box::pin(async move {
            let client = self.client().await.map_err(self.failed("look for a system"))?;
            self.write_aside(&client, system, into).await
        })
    }

    fn room(&self, system: Uuid) -> BoxFuture<'_, Result<Room, Error>> {
        Box::pin(async move {
            let failed = self.failed("measure the system");
            let (client, _guard) =
                (self.client().await.map_err(failed)?, self.systems.lock(system).await);
            let (form, _) = self.form_of(&client, system).await.map_err(failed)?;
            let Some(source) = form.source(system) else { return Ok(Room::default()) };
            self.measure(&client, source).await.map_err(failed)
        })
    }

    fn changes_limits_in_place(&self) -> bool {
        self.flavour == Flavour::Docker
    }

    fn examine_previous<'a>(
        &'a self,
        spec: &'a InstanceSpec,
        previous: Uuid,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<Fit, StartError>> {
        Box::pin(async move {
            let client = self.client().await.map_err(self.failed("look for a system"))?;
            self.compare_previous(&client, spec, previous, progress).await
        })
    }

    fn bring_back<'a>(
        &'a self,
        previous: Uuid,
        system: &'a VolumeSpec,
    ) -> BoxFuture<'a, Result<(), StartError>> {
        Box::pin(async move {
            let client = self.client().await.map_err(self.failed("look for a system"))?;
            // The copy replaces the content of a packed system, which so never counts as lost.
            if self.is_unpacked(system.id).await? {
                self.renew(&client, system).await?;
            }
            self.write_aside(&client, previous, system).await.map(drop)
        })
    }

    fn reset<'a>(&'a self, system: &'a VolumeSpec) -> BoxFuture<'a, Result<(), StartError>> {
        Box::pin(async move {
            let client = self.client().await.map_err(self.failed("look for a system"))?;
            self.renew(&client, system).await
        })
    }
}
