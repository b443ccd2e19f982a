//! Adds the [further CAs](knot_core::agent::outbound) to a container that has not started. That needs neither a
//! shell nor root in it.

use std::path::Path;

use knot_core::agent::outbound::{self, ADDED, CA_VARIABLE, STORES, USUAL_BUNDLE};
use knot_engine::{InstanceSpec, Progress};

use super::engine::{Client, EngineResult, Entry, Kind, failure::engine_message};

/// Writes the files, if the specification has CAs or a proxy. A failure must not lock the owner out.
pub(super) async fn add(client: &Client, id: &str, spec: &InstanceSpec, progress: &Progress) {
    if let Some(authorities) = spec.environment.get(CA_VARIABLE)
        && let Err(failure) = Box::pin(write(client, id, authorities)).await
    {
        let cause = engine_message(&failure);
        progress.line(format!("cannot add the further CAs: {cause}; downloads may fail"));
    }
}

async fn write(client: &Client, id: &str, authorities: &str) -> EngineResult<()> {
    let added = client.text(id, ADDED).await?;
    if outbound::is_current(&added, authorities) {
        return Ok(());
    }
    let mut bundles = Vec::new();
    for (path, _) in STORES {
        bundles.push(client.text(id, path).await?);
    }
    let mounts = client.inspect(id).await?.and_then(|container| container.mounts);
    let mounts = Vec::from_iter(mounts.into_iter().flatten().filter_map(|one| one.destination));
    // Docker would write through a mount, to the files of the host.
    let is_mounted = |path: &str| mounts.iter().any(|mount| Path::new(path).starts_with(mount));
    let mut files = Vec::new();
    for file in outbound::files(authorities, &added, &bundles) {
        let (parent, name) = file.path.rsplit_once('/').unwrap_or_default();
        let path = match (client.kind(id, file.path).await?, client.kind(id, parent).await?) {
            (Kind::Link(target), _) => target,
            (_, Kind::Link(target)) => format!("{target}/{name}"),
            _ => file.path.to_owned(),
        };
        if !is_mounted(file.path) && !is_mounted(&path) {
            files.push((path, file));
        }
    }
    let entries: Vec<_> = files
        .iter()
        .map(|(path, file)| Entry::file(path, file.mode, file.content.as_bytes()))
        .collect();
    client.unpack(id, "/", &entries).await
}

/// Gives a service the variables that an agent would set. All have the form `NAME=value`.
pub(super) fn set_variables(variables: &mut Vec<String>, of_image: &[String]) {
    let prefix = format!("{CA_VARIABLE}=");
    let has_any = variables.iter().any(|one| one.starts_with(&prefix) && *one != prefix);
    variables.retain(|one| !one.starts_with(&prefix));
    for (name, value) in outbound::variables(USUAL_BUNDLE, ADDED) {
        let prefix = format!("{name}=");
        if has_any && !variables.iter().chain(of_image).any(|one| one.starts_with(&prefix)) {
            variables.push(prefix + value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_keeps_its_own_variables_and_those_of_its_image() {
        let mut variables = vec!["SSL_CERT_FILE=/mine".to_owned()];
        set_variables(&mut variables, &[]);
        assert_eq!(variables, ["SSL_CERT_FILE=/mine"]);
        variables.push(format!("{CA_VARIABLE}=further"));
        set_variables(&mut variables, &["REQUESTS_CA_BUNDLE=/image".to_owned()]);
        assert_eq!(variables, ["SSL_CERT_FILE=/mine", "NODE_EXTRA_CA_CERTS=/etc/knot-ca.pem"]);
    }
}
