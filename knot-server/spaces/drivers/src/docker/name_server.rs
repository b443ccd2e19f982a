//! Makes Docker's name server, at 127.0.0.11, answer for the services of a space.
//!
//! A user's spaces share a network, so each container gets aliases that contain the id of its space. Its *links* then
//! translate the plain names into those aliases. Docker follows a link at each query and only for the container that
//! has it, so the answer follows a service that starts later, ends or restarts. It forwards the other names as usual.
//!
//! Podman has no links, and the predefined networks of Docker have no name server. There, the agent's program is one.

use std::collections::BTreeSet;

use bollard::models::EndpointSettings;
use knot_core::agent::workspace::{OWN_NAME_SERVER, RESOLV_CONF};
use knot_engine::{InstanceSpec, Progress};

use super::engine::{Client, Entry, Flavour, failure::engine_message};

/// Returns the aliases and links of a container in a network; `None` if it needs none, or cannot have any.
pub(super) fn endpoint(
    flavour: Flavour,
    network: &str,
    space: &str,
    spec: &InstanceSpec,
) -> Option<EndpointSettings> {
    let is_predefined = ["bridge", "default", "host", "none"].contains(&network);
    if flavour != Flavour::Docker || is_predefined || spec.own_names.is_empty() {
        return None;
    }
    let alias = |name: &String| format!("{}.{space}", name.to_ascii_lowercase());
    // Docker compares the case of links, and nginx asks in lower case.
    let names = spec.hosts.keys().chain(&spec.own_names);
    let names = BTreeSet::from_iter(names.flat_map(|one| [one.clone(), one.to_ascii_lowercase()]));
    Some(EndpointSettings {
        aliases: Some(spec.own_names.iter().map(alias).collect()),
        links: Some(names.iter().map(|name| format!("{}:{name}", alias(name))).collect()),
        ..EndpointSettings::default()
    })
}

/// Leads the programs of a container without a network to the agent's name server, before it starts. Podman gives such a
/// container no file for that, and its services share none with it.
pub(super) async fn lead_offline(
    client: &Client,
    id: &str,
    spec: &InstanceSpec,
    progress: &Progress,
) {
    if client.flavour == Flavour::Podman
        && spec.launch.serves_names
        && let Err(failure) = client
            .unpack(id, "/", &[Entry::file(RESOLV_CONF, 0o644, OWN_NAME_SERVER.as_bytes())])
            .await
    {
        let cause = engine_message(&failure);
        progress.line(format!(
            "cannot write {RESOLV_CONF}: {cause}; programs may not find the services"
        ));
    }
}

/// Returns whether a container has the wanted aliases and links. Docker adds aliases of its own.
pub(super) fn has_names(found: &EndpointSettings, wanted: &EndpointSettings) -> bool {
    let aliases =
        |all: &EndpointSettings| BTreeSet::from_iter(all.aliases.iter().flatten().cloned());
    let space = wanted.aliases.iter().flatten().find_map(|alias| alias.rsplit('.').next());
    let mut known = aliases(found);
    known.retain(|alias| alias.rsplit('.').next() == space);
    found.links == wanted.links && known == aliases(wanted)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn spec(own: &str) -> InstanceSpec {
        let hosts = [("Docs".to_owned(), Ipv4Addr::BROADCAST.into())].into();
        InstanceSpec { hosts, own_names: [own.to_owned()].into(), ..InstanceSpec::default() }
    }

    #[test]
    fn links_lead_only_to_the_aliases_of_the_same_space() {
        let wanted = endpoint(Flavour::Docker, "net", "id", &spec("app")).unwrap();
        let mut found = wanted.clone();
        found.aliases.as_mut().unwrap().extend(["0123456789ab", "shop.app"].map(str::to_owned));
        assert!(has_names(&found, &wanted) && !has_names(&EndpointSettings::default(), &wanted));
        found.aliases.as_mut().unwrap().push("former.id".to_owned());
        assert!(!has_names(&found, &wanted));
        assert_eq!(wanted.aliases.unwrap(), ["app.id"]);
        assert_eq!(wanted.links.unwrap(), ["docs.id:Docs", "app.id:app", "docs.id:docs"]);
    }

    #[test]
    fn a_container_gets_no_names_that_its_engine_would_refuse() {
        assert!(endpoint(Flavour::Podman, "net", "id", &spec("app")).is_none());
        assert!(endpoint(Flavour::Docker, "bridge", "id", &spec("app")).is_none());
        assert!(endpoint(Flavour::Docker, "net", "id", &InstanceSpec::default()).is_none());
    }
}
