//! `knot-server recover`: lets one server continue if servers removed each other and no member is
//! left.

use std::{io, sync::Arc};

use knot_core::{
    id::{Id, ServerId},
    model::{Server, Space},
    net::{
        self,
        identity::{self, Identity},
        join::ServerInfo,
        removed_servers, sole_survivor,
    },
};
use knot_server_operations::{
    config::Config,
    data::{self, removal_marker},
};

/// The server could not be recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The identity cannot be read or written.
    #[error("{}", data::members::advise(.0))]
    Identity(#[from] identity::Error),
    /// The database cannot be opened, for example because the server is running.
    #[error(transparent)]
    Data(#[from] data::OpenError),
    /// The other servers could not be contacted.
    #[error(transparent)]
    Net(#[from] net::Error),
    /// Another server still responds.
    #[error(
        "{} still {}, so nothing was changed: if this server was removed, join it again with a new \
         token and an empty data directory; to continue with this server alone, shut the others \
         down permanently and add --force",
        .0.join(", "), if .0.len() == 1 { "responds" } else { "respond" }
    )]
    OthersAnswer(Vec<String>),
    /// The server was recovered, but the marker of its removal could not be deleted.
    #[error(
        "the server is recovered, but removed.json could not be deleted: {0}; delete it in the data \
         directory"
    )]
    Marker(#[source] io::Error),
    /// The documents could not be written.
    #[error(transparent)]
    TakeOver(#[from] sole_survivor::Error),
}

/// Result of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The server's previous id. Its document is deleted.
    pub before: ServerId,
    /// The server's new id.
    pub now: ServerId,
    /// Names of the other servers that have not been removed.
    pub others: Vec<String>,
    /// Number of spaces whose home was this server.
    pub spaces: usize,
}

/// Makes the stopped server of a data directory a member of its cluster again. The server gets a
/// new id and key, and keeps its database.
///
/// # Errors
/// Another server responds and `force` is not set, or the directory cannot be read or written.
/// Nothing is changed if this fails before the documents are written.
pub async fn recover_alone(config: &Config, force: bool) -> Result<Recovered, RecoverError> {
    let old = Identity::load(&config.data)?;
    let before = old.server;
    let new = Arc::new(
        sole_survivor::successor(Identity::load(&config.data)?).map_err(RecoverError::from)?,
    );
    let (service, replica) = data::open(config, &new)?;
    let own = Id::<Server>::from_uuid(before.0);
    let others: Vec<Server> = replica
        .list::<Server>()
        .into_iter()
        .filter(|server| server.id() != own && server.key.is_some())
        .map(|server| (*server).clone())
        .collect();
    let done = async {
        if !force {
            let answer = removed_servers::responding_servers(&old, &others).await?;
            if !answer.is_empty() {
                return Err(RecoverError::OthersAnswer(answer));
            }
        }
        let introduction = ServerInfo {
            name: config.name.clone(),
            zone: config.zone.clone(),
            quic: config.quic_advertise.clone(),
            http: config.http_url.clone(),
        };
        sole_survivor::take_over(&replica, &new, before, introduction).await?;
        let homed = replica.list::<Space>();
        Ok(homed.iter().filter(|space| space.placement.server == before).count())
    };
    let done = done.await;
    service.stop().await;
    let spaces = done?;
    // Last: until then, the directory belongs to the old id, and the operator can repeat the
    // command.
    new.replace(&config.data)?;
    removal_marker::remove(&config.data).map_err(RecoverError::Marker)?;
    let others = others.into_iter().map(|server| server.name).collect();
    Ok(Recovered { before, now: new.server, others, spaces })
}

#[cfg(test)]
mod tests {
    use knot_core::{
        id::Author,
        model,
        net::KeyPair,
        replica,
        secrets::{Keyring, SessionKeys},
        store::memory::MemoryStore,
    };

    use super::*;
    use crate::node;
    use knot_server_operations::config::Flags;
    use knot_server_rules::accounts::users;

    async fn create_server(dir: &std::path::Path) -> Config {
        let flags = Flags {
            data: Some(dir.join("data")),
            name: Some("one".to_owned()),
            quic: Some("127.0.0.1:0".parse().unwrap()),
            quic_advertise: Some("127.0.0.1:9".to_owned()),
            ..Flags::default()
        };
        let drivers = toml::from_str("docker.enabled = false").unwrap();
        let config = Config { drivers, ..Config::load(&flags).unwrap() };
        node::init(&config, node::ClusterOptions::default()).await.unwrap();
        config
    }

    /// Starts another server that responds, and adds its document to the database of the first.
    /// Also adds one for a third server, which does not respond.
    async fn start_second_server(config: &Config) -> (net::Service, replica::Service) {
        let identity = Arc::new(Identity::generate().unwrap());
        let store = Box::new(MemoryStore::new());
        let (service, replica) =
            replica::Service::start(identity.server, model::schema(), store).unwrap();
        let socket = net::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap().to_string();
        let (id, key) = (Id::from_uuid(identity.server.0), identity.key.public());
        let network = net::Service::start(identity, replica, socket).unwrap();
        let own = Identity::load(&config.data).unwrap();
        let (database, here) = data::open(config, &own).unwrap();
        for (id, name, quic) in [
            (id, "two", address),
            (Id::from_uuid(uuid::Uuid::now_v7()), "three", "127.0.0.1:9".to_owned()),
        ] {
            let key = if name == "two" { key } else { KeyPair::generate().unwrap().public() };
            let put = here.put::<Server, _>(id, Author::Server(own.server), move |server| {
                server.set(Server::name, name.to_owned());
                server.set(Server::key, Some(key));
                server.set(Server::quic, quic);
                Ok(())
            });
            put.await.unwrap();
        }
        database.stop().await;
        (network, service)
    }

    #[tokio::test]
    async fn recovery_is_refused_while_another_server_responds() {
        let dir = tempfile::tempdir().unwrap();
        let config = create_server(dir.path()).await;
        let before = Identity::load(&config.data).unwrap();
        let (network, service) = start_second_server(&config).await;
        let refused = recover_alone(&config, false).await;
        let named = |names: &[String]| names == ["two"];
        assert!(
            matches!(&refused, Err(RecoverError::OthersAnswer(names)) if named(names)),
            "{refused:?}"
        );
        assert_eq!(Identity::load(&config.data).unwrap().server, before.server);
        network.stop().await;
        service.stop().await;

        std::fs::write(config.data.join("removed.json"), "\"removed\"").unwrap();
        let done = recover_alone(&config, false).await.unwrap();
        assert_eq!(done.before, before.server);
        let mut others = done.others;
        others.sort();
        assert_eq!(others, ["three", "two"]);
        assert!(!config.data.join("removed.json").exists());
        let now = Identity::load(&config.data).unwrap();
        assert_eq!((now.cluster, now.server), (before.cluster, done.now));
        let (database, replica) = data::open(&config, &now).unwrap();
        assert!(replica.tombstone(Id::<Server>::from_uuid(before.server.0)).is_some());
        let own = replica.get(Id::<Server>::from_uuid(done.now.0)).unwrap();
        assert_eq!((own.name.as_str(), own.key), ("one", Some(now.key.public())));
        assert!(users::find(&replica, "admin").is_some());
        let keyring = Keyring::new(replica, now.sealing);
        assert!(SessionKeys::new(keyring).newest().is_some());
        database.stop().await;
    }
}
