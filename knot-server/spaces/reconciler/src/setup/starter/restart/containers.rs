//! Starts the stopped containers of a restart, and tells which of them are new.

use std::collections::BTreeMap;

use knot_engine::{Error, ServiceSpec};

use crate::setup::{
    addresses::{NOWHERE, Place},
    service_reports::names_of,
    starter::{Starter, State},
};

impl Starter<'_> {
    /// Returns the ids of the containers of a group by name, without those of systems. Asks the engine only about
    /// services that have failed or finished.
    pub(super) async fn containers(&self, group: &[String]) -> BTreeMap<String, String> {
        let mut found = BTreeMap::new();
        for (spec, _) in &self.startup.services {
            if !group.contains(&spec.name) || spec.container.system.is_some() {
                continue;
            }
            let id = match (self.states.get(&spec.name), self.engine.log_reader()) {
                (Some(State::Started(one) | State::Healthy(one)), _) => Some(one.id.clone()),
                (_, Some(reader)) => {
                    reader.containers(self.instance).await.unwrap_or_default().remove(&spec.name)
                }
                (_, None) => None,
            };
            found.extend(id.map(|id| (spec.name.clone(), id)));
        }
        found
    }

    /// Starts services that have been stopped, and tells the agent.
    pub(super) async fn start_again(&mut self, group: &[String]) -> Result<(), Error> {
        let (startup, mut gone) = (self.startup, Vec::new());
        self.directory.neighbours.retain(|(one, _)| {
            let is_gone = group.contains(&one.name);
            if is_gone {
                gone.extend_from_slice(&one.names);
            }
            !is_gone
        });
        self.directory.note(&gone, NOWHERE);
        // They must not get the addresses of other services that have ended since the start.
        for ended in self.engine.ended_services(self.instance).await.unwrap_or_default() {
            self.directory.release(&ended.name).await;
        }
        for (spec, _) in &startup.services {
            if !group.contains(&spec.name) {
                continue;
            }
            if let Err(error) = self.restore_names(spec).await {
                self.fail(&spec.name, &format!("did not get its host names: {error}"), None).await;
            } else {
                self.start(vec![spec]).await;
            }
            let phase = startup.phase_of(&spec.name, self.states.get(&spec.name));
            self.reporter.update_service(&spec.name, |own| own.phase = phase);
        }
        // A run that has ended at once got no address, and the agent may not know the run before it.
        let ended = self.directory.withdrawn(&gone);
        if !ended.is_empty() {
            // An engine that fails here also fails the announcement.
            self.engine.set_hosts(self.instance, &ended, NOWHERE).await.ok();
        }
        let ports = self.ports();
        self.directory.announce(&ports).await
    }

    /// Gives a service without an address of its own its names again. A failure has withdrawn them.
    async fn restore_names(&mut self, spec: &ServiceSpec) -> Result<(), Error> {
        let (engine, instance, startup) = (self.engine, self.instance, self.startup);
        let names = names_of(self.reporter, &spec.name);
        match startup.addresses.places.get(&spec.name) {
            None | Some(Place::Shared) => {
                engine.share_hosts(instance, &names).await?;
                if !startup.addresses.of_space.is_empty() {
                    engine.name_instance(instance, &startup.addresses.of_space).await?;
                }
                self.directory.hosts.retain(|name, _| !names.contains(name));
                let first = startup.hosts.iter().filter(|(name, _)| names.contains(*name));
                self.directory.hosts.extend(first.map(|(name, address)| (name.clone(), *address)));
            }
            Some(Place::Beside(owner)) => {
                let found = self.directory.neighbours.iter().find(|(one, _)| one.name == *owner);
                let address = found.map(|(one, _)| one.address);
                if let Some(address) = address {
                    engine.set_hosts(instance, &names, address).await?;
                    self.directory.note(&names, address);
                }
            }
            Some(Place::Own(_) | Place::Refused(_)) => {}
        }
        Ok(())
    }
}

/// Names the services that no longer have the containers from `before` a restart, if there are any.
pub(super) fn describe_loss(
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Option<String> {
    let replaced = before.iter().filter(|(name, id)| after.get(*name) != Some(*id));
    let names = Vec::from_iter(replaced.map(|(name, _)| name.as_str())).join(", ");
    (!names.is_empty()).then(|| {
        format!(
            "files outside volumes are gone in {names}: the restart needed a new container, as other secrets, \
             images or volumes do; to keep such files, use a volume or `persist: all`"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_names_each_service_whose_container_is_replaced_or_gone() {
        let ids = |all: &[(&str, &str)]| {
            BTreeMap::from_iter(all.iter().map(|&(name, id)| (name.to_owned(), id.to_owned())))
        };
        let before = ids(&[("db", "1"), ("dump", "2"), ("tunnel", "3")]);
        assert_eq!(describe_loss(&before, &before), None);
        assert_eq!(describe_loss(&ids(&[]), &before), None);
        let loss = describe_loss(&before, &ids(&[("db", "1"), ("dump", "4")])).unwrap();
        assert!(loss.contains(" in dump, tunnel: "), "{loss}");
    }
}
