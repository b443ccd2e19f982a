//! The identity of a Nomad cluster.
//!
//! Nomad reports nothing that is certain to be unique: two clusters can have the same region, the
//! same datacenter and, behind a load balancer, the same address. So the first server writes an id
//! into Nomad's own state, as a variable, and all servers read it from there.
//!
//! The variable is `knot/identity` in the namespace of spaces, written with `cas=0`. Without
//! permission to use variables, a user must confirm that a moved space starts with empty volumes,
//! as between any two engines.

use serde_json::{Value, json};
use uuid::Uuid;

use super::api::{Api, EngineResult, Failure, optional};

/// Path of the variable. It belongs to a namespace, so servers with different namespaces share
/// nothing.
const PATH: &str = "v1/var/knot/identity";
/// The item in the variable that contains the id.
const ITEM: &str = "id";

/// Returns the identity; `None` if this Nomad has no variables, or does not let this server use
/// them.
pub(super) async fn of(api: &Api, namespace: &str) -> EngineResult<Option<String>> {
    match read(api, namespace).await {
        Ok(Some(identity)) => return Ok(Some(identity)),
        Ok(None) => {}
        Err(failure) => return none_if_rejected(failure),
    }
    let body = json!({
        "Namespace": namespace, "Path": "knot/identity",
        "Items": { ITEM: Uuid::now_v7().to_string() },
    });
    // `cas=0` means that the variable must not exist. If two servers try at the same time, one of
    // them is rejected, and reads the other's id.
    match api.put_variable(PATH, &[("namespace", namespace), ("cas", "0")], &body).await {
        Ok(()) | Err(Failure::Conflict) => {}
        Err(failure) => return none_if_rejected(failure),
    }
    read(api, namespace).await
}

async fn read(api: &Api, namespace: &str) -> EngineResult<Option<String>> {
    let variable: Option<Value> = optional(api.get(PATH, &[("namespace", namespace)]).await)?;
    let item = |variable: &Value| Some(variable.get("Items")?.get(ITEM)?.as_str()?.to_owned());
    Ok(variable.as_ref().and_then(item))
}

fn none_if_rejected(failure: Failure) -> EngineResult<Option<String>> {
    match failure {
        Failure::NoResponse(message) => Err(Failure::NoResponse(message)),
        Failure::NotFound | Failure::Conflict | Failure::Forbidden(_) | Failure::Rejected(_) => {
            tracing::warn!(
                ?failure,
                "Nomad's identity not stored: servers cannot detect that they share it"
            );
            Ok(None)
        }
    }
}
