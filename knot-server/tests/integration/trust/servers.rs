//! Two servers in this process, of which one is the `home`. A partition leaves the agents reachable from both.
//!
//! Deeds go through the API. A look begins at the function with which a handler finds its space, which is much faster.

use std::{sync::Arc, time::Duration};

use axum::{
    body::{Body, to_bytes},
    extract::Request,
    http::{StatusCode, header},
    response::IntoResponse as _,
};
use knot_core::{
    agent::{
        Answer, Open,
        credentials::{self, Reply, Wanted},
    },
    id::Id,
    model::{SnapshotRef, Space},
    net::AgentPresence,
    wire::{self, MAX_AGENT_FRAME},
};
use knot_facts::secrets::{answer, end_grants, end_lapsed_consent, remove_ended_consents};
use knot_records::{BackupReason, Snapshot, SpaceBackups, SpaceStatus};
use knot_server_http::ports::{Hosts, dispatch};
use knot_server_rules::{
    secrets::ssh_agent,
    spaces::backups::{aside, find_readable},
};
use knot_server_state::{
    access::{Caller, Lookup},
    app::PortSettings,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    runtime::{self, Runtime},
    time::interval,
};
use uuid::Uuid;

use super::{
    deeds::{Kind, Marker, Sights, Trouble, Via, Way, Who},
    generate::MAX_BACKUPS,
    home::{Home, Instance},
    play::{Ids, PORT, Site, equip},
};
use crate::api::{
    fixture::{Client, Cluster, Server, start_server_in, wait_until},
    space_backups::{OnePage, Stored},
};

const DOMAIN: &str = "spaces.test";
/// How often a wait compares the two replicas.
const SYNC_INTERVAL: Duration = Duration::from_millis(1);

pub(super) struct Servers {
    cluster: Cluster,
    is_split: bool,
    hosts: [Arc<Hosts>; 2],
    clients: Vec<Client>,
    home: Home,
    /// Real snapshots, because a restore opens its backup. The home knows which files each one stands for.
    snapshots: Vec<SnapshotRef>,
    _store: Stored,
    runtime: Runtime,
}

impl Servers {
    pub(super) fn start() -> Self {
        let runtime = runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let start = |name, platforms| {
            let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
            runtime.block_on(start_server_in(directory.unwrap(), None, name, platforms))
        };
        let (home, peer) = (start("alpha", &["docker"]), start("beta", &[]));
        let cluster = runtime.block_on(Cluster::of(home, peer));
        let (clients, store, snapshots) = runtime.block_on(async {
            let (home, mut clients) = (&cluster.a, Vec::new());
            for user in Who::USERS {
                clients.push(home.create_user(&user.name()).await);
            }
            clients.push(home.create_user_with("admin", &["admin"]).await);
            clients.extend([home.anonymous(), home.anonymous()]);
            equip(&clients).await;
            let store = Stored::create(home).await;
            let mut snapshots = Vec::new();
            for _ in 0..MAX_BACKUPS {
                let writer = home.app.backups.writer().await.unwrap();
                let draft = writer.write(&OnePage, None).await.unwrap();
                snapshots.push(
                    draft.commit(String::new(), Snapshot::default()).await.unwrap().reference,
                );
            }
            (clients, store, snapshots)
        });
        let (hosts, home) =
            (cluster.servers().map(|server| serve(&runtime, server)), Home::default());
        Self { cluster, is_split: false, hosts, clients, home, snapshots, _store: store, runtime }
    }

    fn server(&self, via: Via) -> &Server {
        self.cluster.servers()[via as usize]
    }

    /// Returns what a program in a space gets, if the caller may start one.
    fn enter(
        &self,
        server: &Server,
        who: Who,
        caller: &Caller,
        id: Id<Space>,
    ) -> Option<Vec<Marker>> {
        let space = Lookup::new(&server.app).find_to_enter(caller, &id.to_string()).ok()?;
        let kept = self.home.spaces.get(&space.id())?;
        let mut found = Vec::from_iter(kept.files.iter().flatten().copied());
        let Some(own) = &kept.instance else { return Some(found) };
        found.extend(&own.variables);
        let all = self.home.spaces.values().filter_map(|other| other.instance.as_ref());
        found.extend(all.filter(|other| other.network == own.network).map(|other| other.port));
        let request = credentials::Request { wanted: Wanted::Keys {}, for_clone: false };
        if let Reply::Keys { keys } = answer(server.app.keys.keyring(), id, &request) {
            found.extend(keys.iter().flat_map(|key| Marker::all_in(&key.name)));
        }
        if Who::USERS.contains(&who)
            && ssh_agent::refusal(&server.replica, caller.user, id).is_none()
        {
            found.push(Marker(Kind::Agent, who as usize));
        }
        Some(found)
    }

    /// Returns the files of the sets that a caller finds among the backups of a space, without a refusal.
    fn list_sets(&self, server: &Server, caller: &Caller, id: Id<Space>) -> Option<Vec<Marker>> {
        let kept = self.home.spaces.get(&id).filter(|kept| !kept.sets.is_empty())?;
        let space = Lookup::new(&server.app).find_to_enter(caller, &id.to_string()).ok()?;
        let mut sets = aside::visible(&server.app, caller, &space);
        sets.retain(|one| aside::check(caller, &space, one).is_ok());
        Some(sets.iter().flat_map(|one| &kept.sets[&one.set.id]).copied().collect())
    }

    /// Returns whether a request reaches the port of a space.
    async fn visit(&self, via: Via, token: Option<&str>, id: Id<Space>) -> bool {
        let host = format!("{PORT}--{}.{DOMAIN}", id.uuid().simple());
        let mut request = Request::get("/").header(header::HOST, host);
        if let Some(token) = token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        let no_port = async |_: Request| StatusCode::NOT_FOUND.into_response();
        let response = dispatch(
            Some(&self.hosts[via as usize]),
            request.body(Body::empty()).unwrap(),
            no_port,
        )
        .await;
        to_bytes(response.into_body(), 1 << 16).await.unwrap() == "served"
    }

    async fn try_all(&self, who: Who, via: Via, ids: &[Id<Space>]) -> Sights {
        let (server, token) = (self.server(via), self.clients[who as usize].token.as_deref());
        let caller = token.and_then(|token| Caller::by_token(&server.app, token).ok());
        let records = ids.iter().filter_map(|id| Some(&self.home.spaces.get(id)?.record));
        let snapshots = records.flat_map(|record| &record.snapshots);
        let mut backups = Vec::from_iter(snapshots.map(|one| one.reference.id.as_str()));
        backups.extend(backups.first().map(|_| "latest"));
        let mut sights = Sights::new();
        for &id in ids {
            if let Some(Instance { port, .. }) =
                self.home.spaces.get(&id).and_then(|kept| kept.instance.as_ref())
                && self.visit(via, token, id).await
            {
                sights.push((Way::Port, *port));
            }
            let Some(caller) = &caller else { continue };
            let inside = self.enter(server, who, caller, id).unwrap_or_default();
            sights.extend(inside.into_iter().map(|marker| (Way::Command, marker)));
            let listed = self.list_sets(server, caller, id).unwrap_or_default();
            sights.extend(listed.into_iter().map(|marker| (Way::Set, marker)));
            for backup in &backups {
                if let Ok(found) =
                    find_readable(&server.app, caller, &id.to_string(), backup, b"volumes/data")
                        .await
                {
                    sights.extend(
                        self.home.backups[&found.snapshot.reference.id]
                            .iter()
                            .map(|marker| (Way::Backup, *marker)),
                    );
                }
            }
        }
        sights
    }
}

/// Starts the tasks that a server has besides its API, and an agent that accepts all requests for ports.
fn serve(runtime: &Runtime, server: &Server) -> Arc<Hosts> {
    let agents = server.agents.clone();
    let agent = async move {
        loop {
            let (_, mut session) = agents.next_session_unbounded().await;
            wire::read_frame::<_, Open>(&mut session, MAX_AGENT_FRAME).await.ok();
            wire::write_frame(&mut session, &Answer::Ready, MAX_AGENT_FRAME).await.ok();
            tokio::spawn(async move {
                while let Ok(1..) = session.read(&mut [0; 4_096]).await {
                    session
                        .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 6\r\n\r\nserved")
                        .await
                        .ok();
                }
            });
        }
    };
    runtime.spawn(server.stop.clone().run_until_cancelled_owned(agent));
    let repairs = remove_ended_consents(server.replica.clone());
    runtime.spawn(server.stop.clone().run_until_cancelled_owned(repairs));
    server.app.open_ports(PortSettings {
        domain: Some(DOMAIN.to_owned()),
        names: Default::default(),
        url: None,
        main: server.url(""),
    });
    let _inside = runtime.enter();
    Arc::new(Hosts::of(&server.app).unwrap())
}

/// Like [`Cluster::sync`], but ends as soon as the last change has arrived.
async fn sync(cluster: &Cluster) {
    let (Cluster { a, b, .. }, mut ticks) = (cluster, interval(SYNC_INTERVAL));
    let arrived = async {
        while a.replica.root() != b.replica.root() {
            ticks.tick().await;
        }
    };
    tokio::select! {
        () = arrived => {}
        () = cluster.sync() => {}
    }
}

impl Site for Servers {
    const STEPS: usize = 20;
    const HAS_PEER: bool = true;
    const HAS_SETS: bool = true;
    const PATIENCE: Duration = Duration::ZERO;

    fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    fn template(&self) -> String {
        "image: busybox\n".to_owned()
    }

    fn clients(&mut self) -> &mut Vec<Client> {
        &mut self.clients
    }

    fn address(&self, via: Via) -> String {
        self.server(via).url("")
    }

    fn cause(&mut self, trouble: Trouble) {
        let Self { cluster, runtime, is_split, hosts, .. } = self;
        if !*is_split {
            runtime.block_on(cluster.partition());
        }
        match trouble {
            Trouble::Partition => *is_split = true,
            Trouble::Heal => *is_split = false,
            Trouble::Restart(via) => {
                let server = if via == Via::Home { &mut cluster.a } else { &mut cluster.b };
                runtime.block_on(server.restart());
                hosts[via as usize] = serve(runtime, server);
            }
        }
        if !*is_split {
            runtime.block_on(cluster.heal());
        }
    }

    fn settle(&mut self, ids: &Ids, _: Option<usize>) -> Vec<Option<String>> {
        let Self { cluster, runtime, is_split, home, .. } = self;
        let mut runs = vec![None; ids.spaces.len()];
        runtime.block_on(async {
            if !*is_split {
                sync(cluster).await;
                // Fingerprints do not cover the content of a deleted document.
                for (id, server) in ids
                    .spaces
                    .iter()
                    .flatten()
                    .flat_map(|id| [(*id, &cluster.a), (*id, &cluster.b)])
                {
                    server
                        .replica
                        .wait_for_last_state(id.into(), Duration::from_secs(10))
                        .await
                        .unwrap();
                }
            }
            for (number, all) in ids.spaces.iter().enumerate() {
                for &id in all {
                    // The servers do that too, but after a pause.
                    for server in [&cluster.a, &cluster.b] {
                        end_lapsed_consent(&server.replica, id).await.unwrap();
                        end_grants(&server.replica, id).await.unwrap();
                    }
                    home.follow(&cluster.a, id, number).await;
                    let Some(kept) = home.spaces.get(&id).filter(|kept| kept.instance.is_some())
                    else {
                        continue;
                    };
                    runs[number] = Some(format!("{id} {}", kept.status.generation));
                    if *is_split {
                        link_agent(&cluster.b, id, &kept.status).await;
                    }
                }
            }
            if !*is_split {
                sync(cluster).await;
            }
        });
        runs
    }

    fn set_file(&mut self, space: Id<Space>, marker: Marker, exists: bool) {
        let files = self.home.spaces.get_mut(&space).unwrap().files.as_mut().unwrap();
        assert!(if exists { files.insert(marker) } else { files.remove(&marker) });
    }

    fn back_up(&mut self, space: Id<Space>) -> String {
        let unused = self.snapshots.iter().find(|one| !self.home.backups.contains_key(&one.id));
        let (reference, server) = (unused.unwrap(), &self.cluster.a);
        let space = server.replica.get(space).unwrap();
        self.runtime.block_on(self.home.back_up(
            server,
            &space,
            reference.clone(),
            BackupReason::Requested,
        ));
        reference.id.clone()
    }

    fn empty(&mut self, space: Id<Space>) -> String {
        let (server, set) = (&self.cluster.a, Uuid::new_v4().to_string());
        let (space, kept) =
            (server.replica.get(space).unwrap(), self.home.spaces.get_mut(&space).unwrap());
        self.runtime.block_on(kept.exchange(server, &space, &set));
        set
    }

    fn look(&self, who: Who, via: Via, space: usize, ids: &Ids) -> Sights {
        self.runtime.block_on(self.try_all(who, via, &ids.spaces[space]))
    }

    fn clear(&mut self, _: &Ids) {
        let (replica, none) = (&self.cluster.a.replica, SpaceBackups::default());
        for (id, kept) in std::mem::take(&mut self.home).spaces {
            if !kept.record.snapshots.is_empty() {
                self.runtime
                    .block_on(replica.publish_record(SpaceBackups::subject(id), &none))
                    .unwrap();
            }
        }
    }
}

/// Lets the agent of a running space link to a server.
async fn link_agent(server: &Server, id: Id<Space>, status: &SpaceStatus) {
    let agent = AgentPresence { generation: status.generation, ..AgentPresence::default() };
    let is_linked = || {
        let all = server.replica.presence::<AgentPresence>(id);
        all.iter().any(|(_, linked)| linked.generation == agent.generation)
    };
    if !is_linked() {
        server.replica.publish_presence(id, Some(&agent)).await.unwrap();
        wait_until(&server.replica, is_linked).await;
    }
}
