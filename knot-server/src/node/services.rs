//! The parts of a server that need complete data: spaces, the API, ports and the SSH gateway.

use std::{sync::Arc, time::Duration};

use axum::Router;
use knot_backups::{keepers::Keeper, volumes::Repositories};
use knot_core::{
    id::{Author, Id},
    model::Server,
    net::identity::Identity,
    replica::{EditError, Replica},
};
use knot_input::outbound;
use knot_reconciler::{Engines, context::relay::Relay};
use knot_server_http::{ports, steps::before};
use knot_server_monitoring::health;
use knot_server_operations::{config::Config, data::members};
use knot_server_ssh as ssh;
use knot_server_state::app::{self, App};
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use super::{
    Error, Node, Stop, addresses, alarms, api_backend, backups, enabled_drivers, http::Listeners,
    keeper, keeper_drills, openings::Finder, outside, peer_queries, storage, trials,
};
use crate::routes;

/// How long terminals, commands and SSH connections may take to end.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long requests that have already arrived may still open streams.
const ARRIVED_TIMEOUT: Duration = Duration::from_millis(250);

/// The running services. Dropping them leaves the spaces running.
pub(super) struct Services {
    app: App,
    listeners: Listeners,
    gateway: ssh::Gateway,
    spaces: knot_reconciler::Service,
    activity: (JoinHandle<()>, CancellationToken),
    _tasks: JoinSet<()>,
}

impl Services {
    pub(super) async fn start(
        node: &Node,
        listeners: Listeners,
        stop: &Stop,
    ) -> Result<Self, Error> {
        let Node { config, identity, replica, net, .. } = node;
        keeper::limits().map_err(Error::KeeperLimits)?;
        let mut tasks = JoinSet::new();
        // A mirror may lack this server's last writes, so nothing that lasts may follow from it.
        let mut engines = Engines::new(Vec::new());
        if !replica.is_mirror() {
            update_own_document(config, identity, replica).await?;
            health::set_drained(replica, false).await?;
            let isolation = config.drivers.isolation(&config.data).await?;
            let (listen, advertise) = (config.quic_listen, &config.quic_advertise);
            let relay =
                Relay::new(&outbound::current(), &config.data, listen, advertise).map(Arc::new);
            let finder = Finder::new(config, replica.clone(), relay.is_some());
            let drivers = enabled_drivers(config, identity, replica, isolation, &finder.source());
            engines = Engines::new(drivers)
                .expecting(config.drivers.named_platforms())
                .with_current_outbound()
                .with_relay(relay.clone());
            if let Some(relay) = relay {
                tasks.spawn(relay.serve(replica.clone()));
            }
            tasks.spawn(finder.run(engines.clone(), node.freshness.clone()));
            tasks.spawn(members::follow(config.data.clone(), replica.clone()));
            tasks.spawn(backups::run(node.clone()));
            tasks.spawn(trials::run(node.clone(), engines.clone()));
        }
        let (spaces, app) = spaces_and_app(node, engines);
        if !replica.is_mirror() {
            tasks.spawn(knot_facts::migrations::owners::follow(replica.clone()));
            tasks.spawn(knot_server_rules::accounts::provider_sign_ins::follow(app.clone()));
            tasks.spawn(knot_server_rules::unseen_creations::follow(app.clone()));
            tasks.spawn(keeper::publish(node.clone(), app.backups.clone()));
            tasks.spawn(super::retirement::serve(node.clone(), app.clone()));
            tasks.spawn(keeper::prune(node.clone(), app.backups.clone()));
            tasks.spawn(knot_server_rules::spaces::programs::lapsed::follow(app.clone()));
        }

        tasks.spawn(addresses::watch(node.clone()));
        tasks.spawn(knot_server_rules::spaces::order::follow(replica.clone()));
        tasks.spawn(knot_facts::secrets::remove_ended_consents(replica.clone()));
        tasks.spawn(knot_facts::secrets::end_lapsed_consents(
            replica.clone(),
            node.freshness.clone(),
        ));
        tasks.spawn(knot_facts::migrations::guests::follow(replica.clone()));
        tasks.spawn(knot_server_rules::review::sweep());
        tasks.spawn(storage::keep_reserve(node.clone()));
        tasks.spawn(alarms::run(node.clone()));
        tasks.spawn(keeper_drills::run(node.clone(), app.backups.clone()));
        tasks.spawn(outside::check_providers(app.clone()));
        tasks.spawn(outside::check_traces(replica.clone()));
        if let Some(streams) = net.take_app_streams() {
            let keeper = keeper::Answers::new(&app.backups);
            tasks.spawn(peer_queries::serve(streams, node.clone(), spaces.query_server(), keeper));
        }
        let journals = spaces.query_server().journals().clone();
        tasks.spawn(journals.clone().publish_extracts());
        tasks.spawn(journals.spread(peer_queries::JournalHolders(net.clone())));
        if let Some(calls) = net.take_agent_streams() {
            tasks.spawn(ports::space_to_space::serve(app.clone(), calls));
        }
        let peers = Arc::new(peer_queries::LogPeers { net: net.clone(), replica: replica.clone() });
        let stop_log = CancellationToken::new();
        let log =
            tokio::spawn(node.activity.clone().run(peers, config.syslog.clone(), stop_log.clone()));
        let options =
            ssh::Options { listen: config.ssh_listen, advertise: config.ssh_advertise.clone() };
        let gateway = ssh::Gateway::start(app.clone(), config.ssh.then_some(options));

        stop.requested.run_until_cancelled(app.restored.wait_for_peer(replica)).await;
        let listeners = listeners.serve(router(node, &app), ports::apart(&app));
        Ok(Self { app, listeners, gateway, spaces, activity: (log, stop_log), _tasks: tasks })
    }

    /// Closes the listeners, ends all streams, and lets requests finish.
    pub(super) async fn stop(self) {
        let Self { app, listeners, gateway, spaces, activity: (log, stop_log), .. } = self;
        tokio::time::timeout(ARRIVED_TIMEOUT, listeners.close()).await.ok();
        app.drain.cancel();
        tokio::join!(
            listeners.close(),
            app.sessions_ended(SESSION_TIMEOUT),
            gateway.ended(SESSION_TIMEOUT),
        );
        stop_log.cancel();
        log.await.ok();
        spaces.stop().await;
    }
}

/// Starts the service that runs spaces, and returns it with the state of the API.
pub(super) fn spaces_and_app(node: &Node, engines: Engines) -> (knot_reconciler::Service, App) {
    let Node { config, identity, replica, net, .. } = node;
    // The start of the services has reported invalid limits.
    let limits = keeper::limits().unwrap_or_default();
    let keeper = Keeper::new(replica.clone(), identity.server, &config.data, limits);
    let backups = Repositories::new(
        net.keyring().clone(),
        identity.cluster,
        format!("{}-{}", identity.server, identity.restore),
        config.data.join("backup-cache"),
    )
    .without_voided(identity)
    .with_keepers(keeper, identity.restore, Arc::new(keeper::Peers(net.clone())));
    let spaces = knot_reconciler::Service::start(
        config.spaces,
        &config.data,
        node.freshness.clone(),
        replica.clone(),
        net.clone(),
        match port_settings(config) {
            Some(ports) => engines.clone().with_port_urls(Arc::new(ports)),
            None => engines.clone(),
        },
        backups.clone(),
    );
    let app = app(node, &spaces, engines, backups);
    (spaces, app)
}

fn app(
    node: &Node,
    spaces: &knot_reconciler::Service,
    engines: Engines,
    backups: Repositories,
) -> App {
    let config = &node.config;
    let app = App::new(app::Parts {
        replica: node.replica.clone(),
        keys: node.keys.clone(),
        name: config.name.clone(),
        https: config.http_url.starts_with("https://"),
        trusted_proxies: config.trusted_proxies.clone(),
        reach: Arc::new(api_backend::Agents { node: node.clone(), answers: spaces.query_server() }),
        cluster: Arc::new(api_backend::Cluster::new(node.clone(), engines)),
        health: node.health.clone(),
        drain: CancellationToken::new(),
        removed: node.net.removed(),
        restored: node.restored.clone(),
        activity: node.activity.clone(),
        backups,
    });
    app.editors.get_or_init(|| spaces.query_server().editor_archives().clone());
    app.journals.get_or_init(|| spaces.query_server().journals().clone());
    if let Some(ports) = port_settings(config) {
        app.open_ports(ports);
    }
    app
}

/// Returns the addresses of ports, if this server serves any.
fn port_settings(config: &Config) -> Option<app::PortSettings> {
    config.serves_ports().then(|| app::PortSettings {
        domain: config.ports_domain.clone(),
        url: config.ports_url.clone(),
        main: config.http_url.clone(),
        names: config.port_names(),
    })
}

/// Updates the name, zone and addresses in this server's own document if they have changed.
async fn update_own_document(
    config: &Config,
    identity: &Identity,
    replica: &Replica,
) -> Result<(), EditError> {
    let own = Id::<Server>::from_uuid(identity.server.0);
    let Some(before) = replica.get(own) else {
        // The server was removed, or its document has not arrived yet.
        return Ok(());
    };
    if before.quic != config.quic_advertise {
        let peers = members::current(replica).into_iter().map(|member| member.id);
        let unaware = peers.filter(|peer| *peer != identity.server).collect();
        health::AddressState { unaware, ..Default::default() }.publish(replica).await?;
    }
    let Config { name, zone, quic_advertise, http_url, ssh, .. } = config.clone();
    let edit = replica.edit(own, Author::Server(identity.server), move |server| {
        server.set(Server::name, name);
        server.set(Server::zone, zone);
        server.set(Server::quic, quic_advertise);
        server.set(Server::http, http_url);
        if !ssh {
            server.set(Server::ssh, String::new());
        }
        Ok(())
    });
    edit.await.map(drop)
}

/// Returns the router of the HTTP address. The steps before routing are listed from the innermost one.
fn router(node: &Node, app: &App) -> Router {
    let shared =
        Arc::new((node.clone(), app.clone(), ports::Hosts::of(app), storage::Room::default()));
    before(routes::router(app.clone()), |request, next| async move {
        let (node, app, hosts, room) = &*shared;
        let next = |request| storage::admit(node, app, room, request, next);
        ports::dispatch(hosts.as_ref(), request, next).await
    })
}
