//! Which containers of a Compose file share an address, and which names and ports each has.

use std::collections::{BTreeMap, BTreeSet};

use crate::{layer::Container, recipe::Recipe};

/// Maximum number of further names of a container. A plan has the same limit for all its host names.
const MAX_ALIASES: usize = 128;
/// The port of name servers.
pub(crate) const DNS_PORT: u16 = 53;

/// The place of one container in the network of its project.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Networking {
    /// The service whose address it has: itself, or the last one in its chain of `network_mode`. `None` without
    /// Compose, and in a recipe of 0.2.0 or earlier.
    pub group: Option<String>,
    /// Its host names, beginning with its own. No other container has one of them.
    pub names: Vec<String>,
    /// The ports in its `ports` and `expose`.
    pub ports: BTreeSet<u16>,
    /// The number under which its Compose file publishes each port.
    pub published: BTreeMap<u16, u16>,
    /// Its ports in `devcontainer.json`, such as those of `forwardPorts`.
    pub forwarded: BTreeSet<u16>,
    /// The services that must have started first. They may have been left out.
    pub started: Vec<String>,
    /// Whether it declares port 53, of TCP or UDP. `None` without Compose, and in a recipe of an earlier release.
    pub has_dns_port: Option<bool>,
}

impl Recipe {
    /// Returns the networking of a service, or of the space's own container.
    pub fn networking_of(&self, service: Option<&str>) -> Networking {
        let container = match service {
            Some(name) => self.project.services.iter().find(|one| one.name == name),
            None => self.project.main.as_ref(),
        };
        let Some(container) = container else { return Networking::default() };
        let mut names = vec![container.name.clone()];
        let aliases = container.aliases.iter().filter(|alias| {
            let first = self.containers().find(|one| one.aliases.contains(alias));
            *alias != "localhost"
                && self.containers().all(|one| one.name != **alias)
                && first.is_some_and(|one| one.name == container.name)
        });
        names.extend(BTreeSet::from_iter(aliases.take(MAX_ALIASES).cloned()));
        let mut forwarded = BTreeSet::<u16>::new();
        for layer in self.inherited.iter().chain(&self.project.layers) {
            forwarded.extend(layer.ports.keys().filter(|_| service.is_none()));
            let own = layer.foreign_ports.iter().filter(|(host, _)| {
                names.contains(host) || (service.is_none() && host == "localhost")
            });
            forwarded.extend(own.map(|(_, port)| *port));
        }
        Networking {
            group: self.group_of(container),
            names,
            ports: container.layer.ports.keys().copied().collect(),
            published: container.layer.published.clone(),
            has_dns_port: container.has_dns_port.map(|own| own || forwarded.contains(&DNS_PORT)),
            forwarded,
            started: container.started.clone(),
        }
    }

    /// Returns the names of the services that have an image of their own.
    pub fn service_names(&self) -> Vec<String> {
        self.project.services.iter().map(|service| service.name.clone()).collect()
    }

    pub(crate) fn containers(&self) -> impl Iterator<Item = &Container> {
        self.project.main.iter().chain(&self.project.services)
    }

    fn group_of(&self, container: &Container) -> Option<String> {
        let mut group = container.network.as_ref()?;
        // No chain is longer than this.
        for _ in self.containers() {
            let next = self.containers().find(|one| one.name == *group);
            group = next.and_then(|one| one.network.as_ref()).unwrap_or(group);
        }
        Some(group.clone())
    }
}
