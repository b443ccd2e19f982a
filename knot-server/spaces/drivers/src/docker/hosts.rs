//! Changes the host names in the running containers of a space.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use futures_util::future::join_all;
use knot_core::agent::workspace::SET_HOSTS;
use knot_engine::{Error, Instance, Neighbour, Service};

use super::{
    Docker,
    addresses::{host_lines, may_be_apart},
    agent::AGENT_PATH,
    engine::{Client, EngineResult},
    service_lists::running,
};

/// The argument with which the agent's program starts the attendant of a service, and prints its port. The address
/// of the space follows, and then the argument of [`ADD_HOSTS`].
const ATTEND: &str = "--attend";
/// The same for a service that shares an address. The name of a socket follows, and nothing is printed.
const ATTEND_SHARER: &str = "--attend-sharer";
/// The argument with which that program gives names their addresses. The next has words of the form `NAME:ADDRESS`.
const ADD_HOSTS: &str = "--add-hosts";
/// How long changing a container's host names may take.
pub(super) const HOSTS_TIMEOUT: Duration = Duration::from_secs(30);

impl Docker {
    /// Gives all containers the names of new services, and returns the ports of their attendants. The new services also
    /// get the other `hosts`.
    pub(super) async fn introduce(
        &self,
        instance: &Instance,
        services: &[(Neighbour, Service)],
        hosts: &BTreeMap<String, IpAddr>,
    ) -> Result<Vec<Option<u16>>, Error> {
        let mut words = Vec::<String>::new();
        for (Neighbour { names, address, .. }, _) in services {
            words.extend(names.iter().map(|name| format!("{name}:{address}")));
        }
        let words = words.join(" ");
        let space = self.address_of(&instance.id.0).await?.map(|space| space.ip);
        // Of two words with one name, the later one counts.
        let mut all = space.map(|space| host_lines(hosts, space)).unwrap_or_default();
        all.push(words.clone());
        let space = space.map(|space| space.to_string()).unwrap_or_default();
        let attend = [AGENT_PATH.to_owned(), ATTEND.to_owned(), space, all.join(" ")];
        let add = [AGENT_PATH.to_owned(), ADD_HOSTS.to_owned(), words];
        let failed = self.failed("set the names of services");
        let client = self.client().await.map_err(failed)?;
        let mut attended = Vec::new();
        for (_, service) in services {
            attended.push(self.attend(&client, &service.id, &attend));
        }
        let spread = self.spread_names(&client, instance, &add, services);
        let (ports, spread) = tokio::join!(join_all(attended), spread);
        spread.map(|()| ports).map_err(failed)
    }

    /// Starts the attendant of a service that shares an address.
    pub(super) async fn attend_on_socket(&self, id: &str, socket: &str) -> Result<(), Error> {
        let command = &[AGENT_PATH, ATTEND_SHARER, socket].map(str::to_owned);
        let started = self.ask("start the attendant of a service", move |client| async move {
            self.run_as_root(&client, id, command, HOSTS_TIMEOUT).await.map(drop)
        });
        started.await
    }

    /// Lets names mean an instance's address in that instance.
    pub(super) async fn name_itself(
        &self,
        instance: &Instance,
        names: &[String],
    ) -> Result<(), Error> {
        let id = &instance.id.0;
        let Some(address) = self.address_of(id).await? else { return Ok(()) };
        let command = &hosts_command(names, address.ip);
        let named = self.ask("set the names of the space", move |client| async move {
            let output = self.run_as_root(&client, id, command, HOSTS_TIMEOUT).await?;
            Ok(output.map(drop).map_err(std::io::Error::other)?)
        });
        named.await
    }

    /// Lets names mean loopback in an instance, and its address in the services that have their own.
    pub(super) async fn share_names(
        &self,
        instance: &Instance,
        names: &[String],
    ) -> Result<(), Error> {
        let (id, loopback) = (&instance.id.0, IpAddr::from(Ipv4Addr::LOCALHOST));
        let address = self.address_of(id).await?.map_or(loopback, |address| address.ip);
        let (outside, inside) = (&hosts_command(names, address), &hosts_command(names, loopback));
        let named = self.ask("set the names of a service", move |client| async move {
            let has_neighbours = running(&client, instance).await?.iter().any(may_be_apart);
            if has_neighbours {
                self.spread_names(&client, instance, outside, &[]).await?;
            }
            let output = self.run_as_root(&client, id, inside, HOSTS_TIMEOUT).await?;
            Ok(output.map(drop).map_err(std::io::Error::other)?)
        });
        named.await
    }

    /// Runs a command that changes host names in an instance and its services, except for those that are `skipped`.
    pub(super) async fn spread_names(
        &self,
        client: &Client,
        instance: &Instance,
        command: &[String],
        skipped: &[(Neighbour, Service)],
    ) -> EngineResult<()> {
        let (services, mut others) = (running(client, instance).await?, Vec::new());
        for service in &services {
            // The containers of one network namespace share the file.
            if let Some(id) = &service.id
                && skipped.iter().all(|(_, one)| one.id != *id)
                && may_be_apart(service)
            {
                others.push(self.run_as_root(client, id, command, HOSTS_TIMEOUT));
            }
        }
        let own = self.run_as_root(client, &instance.id.0, command, HOSTS_TIMEOUT);
        // A service may just have ended.
        let (own, _) = tokio::join!(own, join_all(others));
        Ok(own?.map(drop).map_err(std::io::Error::other)?)
    }

    /// Runs the command that starts an attendant, and returns its port. The service may have ended already.
    async fn attend(&self, client: &Client, id: &str, command: &[String]) -> Option<u16> {
        let output = self.run_as_root(client, id, command, HOSTS_TIMEOUT).await.ok()?.ok()?;
        output.lines().find_map(|line| line.parse::<u16>().ok())
    }
}

/// Returns the command that gives names an address in a container.
pub(super) fn hosts_command(names: &[String], address: IpAddr) -> Vec<String> {
    let words = [AGENT_PATH.to_owned(), SET_HOSTS.to_owned(), address.to_string()];
    [&words[..], names].concat()
}
