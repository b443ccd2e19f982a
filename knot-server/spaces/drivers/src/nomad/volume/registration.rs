//! Registers a CSI volume again. Its data stays untouched.
//!
//! Some claims end only with the registration, which alone says where the data is. So Nomad first gets
//! a spare registration under another id. After a failure, any server continues from the spare.

use reqwest::Method;
use serde_json::{Map, Value, json};

use super::Stored;
use crate::nomad::{
    Nomad,
    api::{EngineResult, Failure, optional},
    values::put,
};

/// The end of the id of a spare registration.
const SPARE: &str = "-spare";

/// The fields of a volume that make up its registration.
const REGISTRATION: [&str; 13] = [
    "Name",
    "Namespace",
    "ExternalID",
    "PluginID",
    "Capacity",
    "Context",
    "Parameters",
    "MountOptions",
    "Topologies",
    "RequestedCapabilities",
    "RequestedCapacityMin",
    "RequestedCapacityMax",
    "RequestedTopologies",
];

/// Lists each volume that has a spare registration once, under its real id.
pub(super) fn merge_spares(all: Vec<Stored>) -> Vec<Stored> {
    let (spares, mut volumes): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|one| one.id.ends_with(SPARE));
    for spare in spares {
        match volumes
            .iter_mut()
            .find(|one| one.id == spare.name && one.namespace == spare.namespace)
        {
            Some(real) => real.has_spare = true,
            None => volumes.push(Stored { id: spare.name.clone(), has_spare: true, ..spare }),
        }
    }
    volumes
}

/// Returns whether a volume was created with settings for its plugin, as far as Nomad shows.
fn has_settings(volume: &Value) -> bool {
    let parameters = volume.get("Parameters").and_then(Value::as_object);
    parameters.is_some_and(|all| !all.is_empty())
        || volume.pointer("/MountOptions/MountFlags/0").is_some()
}

impl Nomad {
    /// Registers a volume under an id, with the fields that Nomad has returned for it.
    pub(super) async fn register_as(
        &self,
        id: &str,
        stored: &Stored,
        mut fields: Map<String, Value>,
    ) -> EngineResult<()> {
        fields.retain(|key, _| REGISTRATION.contains(&key.as_str()));
        let mut volume = Value::Object(fields);
        put(&mut volume, "ID", json!(id));
        match self.csi.get(&stored.plugin) {
            Some(csi) => csi.add_to_existing(&mut volume),
            // The registration would erase the volume's secrets.
            None if has_settings(&volume) => {
                let cause = "this server lacks the settings of the volume's plugin".to_owned();
                return Err(self.refused_by(&stored.plugin, Failure::Rejected(cause)));
            }
            None => {}
        }
        let (path, body) = (format!("v1/volume/csi/{id}"), json!({ "Volumes": [volume] }));
        let query = [("namespace", stored.namespace.as_str())];
        let sent = self.api.send::<Value>(Method::PUT, &path, &query, &body).await;
        sent.map(drop).map_err(|failure| self.refused_by(&stored.plugin, failure))
    }

    /// Replaces the registration of a volume by one without claims.
    pub(super) async fn replace_registration(
        &self,
        stored: &Stored,
        fields: Map<String, Value>,
    ) -> EngineResult<()> {
        self.register_as(&format!("{}{SPARE}", stored.id), stored, fields).await?;
        let force = [("namespace", stored.namespace.as_str()), ("force", "true")];
        self.api.delete(&format!("v1/volume/csi/{}", stored.id), &force).await?;
        self.finish_replacement(&Stored { has_spare: true, ..stored.clone() }).await
    }

    /// Restores the registration of a volume from its spare if necessary, and removes the spare.
    pub(in crate::nomad) async fn finish_replacement(&self, stored: &Stored) -> EngineResult<()> {
        if !stored.has_spare {
            return Ok(());
        }
        let [real, spare] = ["", SPARE].map(|end| format!("v1/volume/csi/{}{end}", stored.id));
        let query = [("namespace", stored.namespace.as_str())];
        if optional(self.api.get::<Value>(&real, &query).await)?.is_none() {
            let fields = self.api.get(&spare, &query).await?;
            self.register_as(&stored.id, stored, fields).await?;
        }
        optional(self.api.delete(&spare, &query).await).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_listed_once_at_each_step_of_a_replacement() {
        let stored = |id: &str| -> Stored {
            serde_json::from_value(json!({ "ID": id, "Name": "a", "Namespace": "knot" })).unwrap()
        };
        for ids in ["a", "a a-spare", "a-spare", "a-spare a"] {
            let listed = merge_spares(ids.split(' ').map(stored).collect());
            let listed: Vec<_> = listed.iter().map(|one| (&*one.id, one.has_spare)).collect();
            assert_eq!(listed, [("a", ids != "a")]);
        }
    }
}
