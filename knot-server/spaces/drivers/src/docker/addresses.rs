//! The addresses and host names of services.
//!
//! The names are in the `/etc/hosts` of each network namespace, on every engine. A [`name_server`] knows them too.

use std::{collections::BTreeMap, net::IpAddr};

use bollard::models::ContainerSummary;
use knot_core::agent::workspace::NAME_SERVER_VARIABLE;
use knot_engine::{Error, ServiceSpec};

use super::{
    Docker,
    container::{Container, Role},
    name_server,
};

/// The variable with the host names that a system gets at its boot: words of the form `NAME:ADDRESS`.
const BOOT_HOSTS: &str = "KNOT_BOOT_HOSTS";
/// Maximum length of a container's host name.
const MAX_HOST_NAME: usize = 63;

/// The place of a container in a network of the engine.
pub(super) struct Address {
    network: String,
    pub(super) ip: IpAddr,
    host_name: String,
}

/// The network namespace of a service.
pub(super) enum Place {
    /// That of its instance.
    Shared,
    /// That of the container with this id.
    Beside(String),
    /// A new one, in the network of the instance with this address.
    Own(Address),
}

impl Docker {
    /// Returns the address of a running container, unless it has no network of its own.
    pub(super) async fn address_of(&self, id: &str) -> Result<Option<Address>, Error> {
        let found = self
            .ask("read a container's address", |client| async move { client.inspect(id).await });
        let Some(container) = found.await? else { return Ok(None) };
        let host_name = container.config.and_then(|config| config.hostname).unwrap_or_default();
        let networks = container.network_settings.and_then(|all| all.networks);
        Ok(networks.into_iter().flatten().find_map(|(network, settings)| {
            let addresses = [settings.ip_address, settings.global_ipv6_address];
            let ip = addresses.into_iter().flatten().find_map(|one| one.parse().ok())?;
            Some(Address { network, ip, host_name: host_name.clone() })
        }))
    }

    /// Puts the container of a service into its network namespace.
    pub(super) fn place_service(
        &self,
        container: &mut Container<'_>,
        spec: &ServiceSpec,
        place: Place,
    ) {
        match place {
            Place::Shared => {}
            Place::Beside(other) => container.network = format!("container:{other}"),
            Place::Own(space) => {
                let hosts = &spec.container.hosts;
                let mut lines = host_lines(hosts, space.ip);
                if !hosts.contains_key(&spec.name) {
                    lines.push(format!("{}:127.0.0.1", spec.name));
                }
                if spec.container.system.is_some() {
                    // As settings, other addresses would move the system into a new container.
                    let variable = format!("{BOOT_HOSTS}={}", lines.join(" "));
                    container.program.env.get_or_insert_default().push(variable);
                } else {
                    container.hosts = Some(lines);
                }
                container.host_name = Some(host_name(&space.host_name, &spec.name, hosts));
                container.sysctls = self.loopback.settings(&space.network);
                if let Role::Service { instance, .. } = container.role {
                    let id = instance.labels.space.to_string();
                    container.endpoint =
                        name_server::endpoint(self.flavour, &space.network, &id, &spec.container);
                }
                if spec.container.launch.serves_names && container.endpoint.is_none() {
                    let variable = format!("{NAME_SERVER_VARIABLE}=1");
                    container.program.env.get_or_insert_default().push(variable);
                }
                container.network = space.network;
            }
        }
    }
}

/// Returns the host names for a service with its own address, each `NAME:ADDRESS`. Loopback stands for the `space`.
pub(super) fn host_lines(hosts: &BTreeMap<String, IpAddr>, space: IpAddr) -> Vec<String> {
    let line = |(name, address): (&String, &IpAddr)| {
        format!("{name}:{}", if address.is_loopback() { space } else { *address })
    };
    hosts.iter().filter(|(name, _)| *name != "localhost").map(line).collect()
}

/// Returns the host name of a service. Programs such as RabbitMQ name their data after its first part, so that is the
/// same as at the address of the space. The rest differs, because the engine's name server knows host names.
fn host_name(space: &str, service: &str, hosts: &BTreeMap<String, IpAddr>) -> String {
    let label = service.replace('_', "-");
    // The engine lets the first part resolve to the service, which must not hide another container.
    let name = if hosts.contains_key(space) {
        format!("{label}.{space}")
    } else {
        format!("{space}.{label}")
    };
    name.get(..MAX_HOST_NAME).unwrap_or(&name).trim_end_matches(['.', '-']).to_owned()
}

/// Returns `false` if a service is known to have no network of its own.
pub(super) fn may_be_apart(service: &ContainerSummary) -> bool {
    let networks = service.network_settings.as_ref().and_then(|all| all.networks.as_ref());
    networks.is_none_or(|networks| !networks.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_name_of_a_service_hides_no_other_container() {
        let hosts = [("app".to_owned(), IpAddr::from([127, 0, 0, 1]))].into();
        assert_eq!(host_name("dev", "test_db", &hosts), "dev.test-db");
        assert_eq!(host_name("app", "db", &hosts), "db.app");
    }
}
