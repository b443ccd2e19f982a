//! Starts a service again in its stopped container, which keeps its files outside volumes.
//!
//! A label has a hash of the container's settings. If a start needs other ones, it gets a new container, as under Compose.
//! The files do not follow as those of a system do: most often a secret has been replaced or withheld, and the
//! entrypoint may have written it to a file.
//!
//! An engine looks up the sources of binds at each start, so it also renews a bind whose directory was replaced.

use bollard::models::{ContainerSummary, ContainerSummaryStateEnum};
use knot_core::agent::workspace::{BEGIN_SERVICE, RESTARTED_PATH};
use knot_engine::{Progress, ServiceSpec};

use super::{
    addresses::Place,
    agent::AGENT_PATH,
    engine::{Client, EngineResult, Entry, Kind, failure::engine_message},
    image::Image,
    labels::{SERVICE, SERVICE_SETTINGS, label},
    stop, supervision,
};

/// Returns the first process of a service that is not a system, with its arguments.
pub(super) fn command(spec: &ServiceSpec, image: &Image, place: &Place) -> Vec<String> {
    let name = spec.container.own_names.first().filter(|_| matches!(place, Place::Own(_)));
    let begin =
        [AGENT_PATH.to_owned(), BEGIN_SERVICE.to_owned(), name.cloned().unwrap_or_default()];
    begin.into_iter().chain(supervision::command(spec, image)).collect()
}

/// Returns the id of a service's container if that can run again with these settings, and otherwise removes it.
/// `all` are the services of the instance.
pub(super) async fn keep_or_remove(
    client: &Client,
    all: &[ContainerSummary],
    name: &str,
    settings: &str,
) -> EngineResult<Option<String>> {
    let found = all.iter().find(|one| label(one, SERVICE).is_some_and(|own| own == name));
    let Some((old, id)) = found.and_then(|one| Some((one, one.id.as_ref()?))) else {
        return Ok(None);
    };
    // A container that has never run may be incomplete. Podman has a further state until it has cleaned up.
    let has_ended = matches!(old.state, Some(ContainerSummaryStateEnum::EXITED) | None);
    if has_ended && label(old, SERVICE_SETTINGS).is_some_and(|own| own == settings) {
        return Ok(Some(id.clone()));
    }
    // These cannot start again either, and Podman keeps a container as long as another one has its network.
    let shared = Some(format!("container:{id}"));
    for other in all.iter().filter_map(|one| one.id.as_ref()).filter(|other| *other != id) {
        let details = client.inspect(other).await?;
        if details.and_then(|details| details.host_config?.network_mode) == shared {
            stop::dismiss(client, other).await?;
        }
    }
    stop::dismiss(client, id).await.map(|()| None)
}

/// Tells the first process of a container that it has run before. The service also starts without that.
pub(super) async fn mark(client: &Client, id: &str, progress: &Progress) {
    let marked = async {
        // An upload takes twenty times as long as this question.
        match client.kind(id, RESTARTED_PATH).await? {
            Kind::Missing => {
                client.unpack(id, "/", &[Entry::file(RESTARTED_PATH, 0o644, b"")]).await
            }
            _ => Ok(()),
        }
    };
    if let Err(failure) = marked.await {
        let cause = engine_message(&failure);
        progress.line(format!(
            "cannot create {RESTARTED_PATH}: {cause}; the service may begin with earlier addresses of the others"
        ));
    }
}
