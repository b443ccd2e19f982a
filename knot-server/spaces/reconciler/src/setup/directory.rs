//! Starts each service at its address, and keeps the host names of a space up to date during that.

use std::{collections::BTreeMap, net::IpAddr};

use knot_core::agent::workspace::ServicePorts;
use knot_engine::{
    Error, Instance, Neighbour, Neighbourhood, Progress, Service, ServiceSpec, Services,
};
use knot_facts::failure::Failure;

use super::addresses::{Addresses, NOWHERE, PENDING, Place};

/// The addresses that the services of an instance have got so far.
pub(super) struct Directory<'a> {
    pub(super) engine: &'a dyn Services,
    pub(super) instance: &'a Instance,
    pub(super) addresses: &'a Addresses,
    /// The host names of the space, as they are now.
    pub(super) hosts: BTreeMap<String, IpAddr>,
    pub(super) neighbours: Vec<(Neighbour, Service)>,
}

impl Directory<'_> {
    /// Returns whether a service can start at the same time as an earlier one.
    pub(super) fn can_overlap(&self, earlier: &ServiceSpec, later: &ServiceSpec) -> bool {
        let checkout = later.container.checkout.as_ref().map(|mount| mount.volume.id);
        // An engine fails if two containers fill one empty volume from their images.
        let shares_volume = later.container.mounts.iter().any(|own| {
            Some(own.volume.id) != checkout
                && earlier.container.mounts.iter().any(|other| other.volume.id == own.volume.id)
        });
        !shares_volume && self.addresses.are_independent(&earlier.name, &later.name)
    }

    /// Starts a service. If it gets an address of its own, it must then be [introduced](Self::introduce).
    pub(super) async fn launch(
        &self,
        spec: &ServiceSpec,
        progress: &Progress,
    ) -> Result<(Service, Option<Neighbour>), Failure> {
        let Self { engine, instance, addresses, .. } = *self;
        match addresses.places.get(&spec.name) {
            None | Some(Place::Shared) => {
                let mut spec = spec.clone();
                spec.container.launch.serves_names = addresses.may_serve_names("");
                let service = engine.start_service(instance, &spec, progress).await?;
                self.attend_sharer(&spec.name, &service).await;
                Ok((service, None))
            }
            Some(Place::Own(names)) => {
                let (mut spec, names) = (spec.clone(), names.clone());
                spec.container.hosts = addresses.hosts_apart(&self.hosts);
                spec.container.hosts.extend(names.iter().map(|name| (name.clone(), PENDING)));
                spec.container.own_names = names.iter().cloned().collect();
                spec.container.launch.serves_names = addresses.may_serve_names(&spec.name);
                let (service, address) =
                    engine.start_service_apart(instance, &spec, progress).await?;
                let neighbour = Neighbour::new(spec.name, address, names);
                Ok((service, (address != NOWHERE).then_some(neighbour)))
            }
            Some(Place::Beside(first)) => {
                let Some((_, other)) = self.neighbours.iter().find(|(one, _)| one.name == *first)
                else {
                    return Err(Failure(format!(
                        "it needs the network of {first}, which does not run"
                    )));
                };
                let service = engine.start_service_beside(instance, spec, other, progress).await?;
                self.attend_sharer(&spec.name, &service).await;
                Ok((service, None))
            }
            Some(Place::Refused(why)) => Err(Failure(why.clone())),
        }
    }

    /// Starts the attendant of a service that shares an address. Without one, only its declared ports get its name.
    async fn attend_sharer(&self, name: &str, service: &Service) {
        self.engine.attend_sharer(service, &self.socket_of(name)).await.ok();
    }

    /// Returns the socket of that attendant. With `network: host`, other spaces have the same namespace.
    fn socket_of(&self, service: &str) -> String {
        format!("knot/{}/{service}", self.instance.labels.space.simple())
    }

    /// Gives all containers the names of services that have just started.
    pub(super) async fn introduce(&mut self, new: &[(Neighbour, Service)]) -> Result<(), Error> {
        if new.is_empty() {
            return Ok(());
        }
        for (Neighbour { address, .. }, _) in new {
            // An engine reuses the address of a service that has ended.
            let ended = self.neighbours.iter().find(|(one, _)| one.address == *address);
            let ended = ended.map(|(one, _)| one.name.clone());
            if let Some(name) = ended {
                self.release(&name).await;
            }
        }
        let Self { engine, instance, addresses, .. } = *self;
        let hosts = addresses.hosts_apart(&self.hosts);
        let attendants = engine.introduce_services_among(instance, new, &hosts).await?;
        for ((one, service), attendant) in new.iter().zip(attendants) {
            self.note(&one.names, one.address);
            let mut neighbour = one.clone();
            neighbour.attendant = attendant;
            self.neighbours.push((neighbour, service.clone()));
        }
        Ok(())
    }

    /// Returns whether a service should have an address of its own, and has no attendant there.
    pub(super) fn lacks_attendant(&self, service: &str) -> bool {
        let is_attended = |one: &Neighbour| one.name == service && one.attendant.is_some();
        matches!(self.addresses.places.get(service), Some(Place::Own(_)))
            && !self.neighbours.iter().any(|(one, _)| is_attended(one))
    }

    /// Records the address that later services get for these names.
    pub(super) fn note(&mut self, names: &[String], address: IpAddr) {
        self.hosts.extend(names.iter().map(|name| (name.clone(), address)));
    }

    /// Returns those of some names that must reach nothing.
    pub(super) fn withdrawn(&self, names: &[String]) -> Vec<String> {
        names.iter().filter(|name| self.hosts.get(*name) == Some(&NOWHERE)).cloned().collect()
    }

    /// Makes the names of a service that has ended reach nothing, if it had an address of its own.
    pub(super) async fn release(&mut self, service: &str) {
        if let Some(position) = self.neighbours.iter().position(|(one, _)| one.name == service) {
            let (ended, _) = self.neighbours.remove(position);
            // An engine that fails here also fails the announcement.
            self.engine.set_hosts(self.instance, &ended.names, NOWHERE).await.ok();
            self.note(&ended.names, NOWHERE);
        }
    }

    /// Tells the agent that the services have started.
    pub(super) async fn announce(&self, ports: &ServicePorts) -> Result<(), Error> {
        let services = self.neighbours.iter().map(|(one, _)| one.clone()).collect();
        let mut all = Neighbourhood::new(services, self.addresses.owners.clone());
        all.routes.clone_from(&self.addresses.routes);
        all.declared.clone_from(&self.addresses.declared);
        for (one, _) in &self.neighbours {
            all.withdrawn.extend(self.withdrawn(&one.names));
        }
        for (name, place) in &self.addresses.places {
            let first = match place {
                Place::Shared => String::new(),
                Place::Beside(first) => first.clone(),
                Place::Own(_) | Place::Refused(_) => continue,
            };
            all.sharers.entry(first).or_default().insert(name.clone(), self.socket_of(name));
        }
        self.engine.announce_neighbours(self.instance, ports, &all).await
    }
}
