//! Checks that all drivers make before they touch an instance or a volume.

use uuid::Uuid;

use super::{Instance, Labels, Owner, Platform, StopError, VolumeError, VolumeSpec};

impl Owner {
    /// Checks that a volume, which `maker` created, belongs to this server's cluster.
    pub fn check_cluster(self, volume: Uuid, maker: Option<Self>) -> Result<(), VolumeError> {
        let maker = match maker {
            Some(maker) if maker.cluster == self.cluster => return Ok(()),
            Some(maker) => format!("server {} of cluster {}", maker.home, maker.cluster),
            None => "something other than knot".to_owned(),
        };
        Err(VolumeError::Foreign { volume, maker })
    }
}

impl Instance {
    /// Checks that what was found under this instance's id has exactly its labels.
    pub fn expect(&self, found: Option<&Labels>) -> Result<(), StopError> {
        if found == Some(&self.labels) {
            return Ok(());
        }
        Err(StopError::Foreign { id: self.id.to_string(), wanted: Box::new(self.labels.clone()) })
    }
}

impl VolumeSpec {
    /// Rejects an explicit kind, for platforms that support only their default.
    pub fn require_default_kind(&self, platform: Platform) -> Result<(), VolumeError> {
        match &self.kind {
            None => Ok(()),
            Some(kind) => {
                Err(VolumeError::Kind { name: self.name.clone(), kind: kind.clone(), platform })
            }
        }
    }
}
