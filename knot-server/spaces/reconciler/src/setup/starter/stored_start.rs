//! The stored start of an instance. With it, the home restarts a service without reading the checkout.
//!
//! It has the variables of the services, so it is sealed. It lies next to the logs, and outlasts the server's process.

use std::{collections::BTreeMap, net::IpAddr};

use knot_core::{generation::Generation, id::Id, model::Space, secrets::SecretLocation};
use knot_engine::{Instance, Neighbour, Service};

use super::{Starter, Startup, State};
use crate::context::Context;

/// The host names, the services with addresses of their own, and the state of each service.
pub(super) type Reached =
    (BTreeMap<String, IpAddr>, Vec<(Neighbour, Service)>, BTreeMap<String, State>);

fn location(instance: &Instance) -> SecretLocation<'static> {
    SecretLocation { doc: Id::<Space>::from_uuid(instance.labels.space).into(), field: "services" }
}

/// Stores a start as far as it has come.
pub(super) fn store(context: &Context, starter: &Starter<'_>) {
    let Starter { instance, startup, directory, states, .. } = starter;
    let reached = (&directory.hosts, &directory.neighbours, states);
    let json =
        serde_json::to_vec(&(instance.labels.generation, startup, reached)).unwrap_or_default();
    match context.net.keyring().seal(location(instance), &json) {
        Ok(sealed) => context.logs.store_services(instance.labels.space, &sealed),
        Err(error) => {
            tracing::warn!(space = %instance.labels.space, %error, "cannot store how to restart services");
        }
    }
}

/// Returns what was stored for an instance, if this version can read it.
pub(super) fn load(context: &Context, instance: &Instance) -> Option<(Startup, Reached)> {
    let sealed = context.logs.services(instance.labels.space)?;
    let json = context.net.keyring().open(location(instance), &sealed).ok()?;
    let (generation, startup, reached): (Generation, Startup, Reached) =
        serde_json::from_slice(json.expose()).ok()?;
    (generation == instance.labels.generation).then_some((startup, reached))
}
