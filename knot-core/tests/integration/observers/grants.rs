//! What a ticket allows, and what it does not.

use std::{sync::Arc, time::Duration};

use knot_core::{
    id::Author,
    model::{self, User},
    net::{GrantError, MAX_OBSERVERS, ObserverGrant},
    observer::Status,
    prelude::*,
    replica::DurableError,
    sim::quic::{self, Storage},
};
use tempfile::tempdir;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::fixture::{
    Flag, OBSERVER, PATIENCE, Salary, Site, eventually, levels, reaches, schema, shows,
};

#[test]
fn an_observer_is_not_a_member() {
    quic::run(async {
        let (site, directory) = (Site::new(1).await, tempdir().unwrap());
        let (ticket, replica) = (site.invite().await, site.0.replica(0).unwrap());
        replica.all::<Salary>().upsert("payroll-secret", |it| it.amount = 1).await.unwrap();
        site.flags(0).upsert("dark", |flag| flag.note = "earlier-value".into()).await.unwrap();
        let saved = site.flags(0).upsert("dark", |flag| flag.note = "current-value".into()).await;
        let observer = site.observe(directory.path(), &ticket).await;

        let copies = replica.durable_on(&saved.unwrap(), 2, Duration::from_secs(1)).await;
        assert_eq!(copies, Err(DurableError::TooFew { wanted: 2, linked: 1 }));
        assert_eq!((replica.list::<model::Server>().len(), site.grants(0).connected()), (1, 1));
        for protocol in ["knot-peer/1", "knot-join/1", "knot-agent/1"] {
            let connection = site.dial(&ticket, protocol.as_bytes(), 2).await.unwrap();
            let closed = timeout(PATIENCE, connection.closed()).await.unwrap();
            assert!(closed.to_string().contains("not accepted for this protocol"), "{closed}");
        }
        observer.stop().await;
        let stored = std::fs::read(directory.path().join("observer.db")).unwrap();
        let stored = String::from_utf8_lossy(&stored);
        assert!(stored.contains("current-value"));
        assert!(!stored.contains("earlier-value") && !stored.contains("payroll-secret"));
    });
}

#[test]
fn withdrawing_a_kind_closes_the_connection_and_beats_a_concurrent_grant() {
    quic::run(async {
        let (site, directory) = (Site::new(2).await, tempdir().unwrap());
        let ticket = site.invite().await;
        let greedy = site.place(Observer::in_memory().with::<Flag>().with::<Salary>(), 2);
        let refused = greedy.join(&ticket.to_string()).await.unwrap_err();
        assert!(refused.to_string().contains("does not grant the kind `salary`"), "{refused}");

        let observer = site.observe(directory.path(), &ticket).await;
        site.partition(&[&[0], &[1, OBSERVER]]);
        site.grants(0).withdraw::<Flag>(ticket.grant()).await.unwrap();
        site.grants(1).withdraw::<Flag>(ticket.grant()).await.unwrap();
        site.set(1, "dark", 1).await;
        reaches(&observer, |status| matches!(status, Status::Refused(_))).await;
        assert!(levels(&observer).is_empty());
        site.grants(1).grant::<Flag>(ticket.grant()).await.unwrap();
        shows(&observer, &[("dark", 1)]).await;

        site.0.network().heal();
        site.settle().await;
        site.set(1, "dark", 2).await;
        sleep(Duration::from_secs(20)).await;
        assert!(observer.status().to_string().contains("does not grant the kind `flag`"));
        assert_eq!(levels(&observer)["dark"], 1);
    });
}

#[test]
fn a_ticket_that_is_revoked_before_the_request_ends_its_connection() {
    quic::run(async {
        let site = Site::new(1).await;
        let ticket = site.invite().await;
        let connection = site.dial(&ticket, b"knot-observer/1", 1).await.unwrap();
        assert!(eventually(|| site.grants(0).connected() == 1).await);
        site.grants(0).revoke(ticket.grant()).await.unwrap();
        let closed = timeout(PATIENCE, connection.closed()).await.unwrap();
        assert!(closed.to_string().contains("the ticket was revoked"), "{closed}");
        assert_eq!(site.grants(0).connected(), 0);
    });
}

#[test]
fn a_member_serves_only_kinds_whose_merge_rules_it_knows() {
    entity! { struct Newer("flag") { level: Field<u64>, admins: Set<String> [RemovalWins] } }
    entity! { struct Older("flag") { level: Field<u64> } }
    quic::run(async {
        let (site, directory) = (Site::new(1).await, tempdir().unwrap());
        site.set(0, "dark", 1).await;
        let ticket = site.invite().await.to_string();
        let at = || site.place(Observer::at(&directory), 1);
        let older = at().with::<Older>().join(&ticket).await.unwrap();
        assert_eq!(older.all::<Older>().get("dark").unwrap().level, 1);
        older.stop().await;

        // The stored views do not count either, since other rules may have merged them.
        let refused = at().with::<Newer>().open().await.unwrap_err();
        assert!(refused.to_string().contains("`admins` of `flag` by the rule"), "{refused}");
        shows(&at().with::<Flag>().open().await.unwrap(), &[("dark", 1)]).await;
    });
}

#[test]
fn a_member_that_has_retired_a_field_serves_the_observers_that_have_it() {
    entity! { struct Later("flag") { level: Field<u64> } retired { users: Set<String> [RemovalWins] } }
    quic::run(async {
        let schema = knot_core::schema::Schema::new().with::<Later>().with::<ObserverGrant>();
        let (site, directory) =
            (Site::with(schema, vec![Storage::Memory]).await, tempdir().unwrap());
        let observer = site.observe(directory.path(), &site.invite().await).await;
        let flags = site.0.replica(0).unwrap().all::<Later>();
        flags.upsert("dark", |flag| flag.level = 1).await.unwrap();
        shows(&observer, &[("dark", 1)]).await;
    });
}

#[test]
fn knots_users_are_never_granted_but_those_of_other_programs_are() {
    entity! { struct Own("user") { name: Field<String> } }
    quic::run(async {
        let knots = model::schema().with::<ObserverGrant>().with::<Flag>();
        let site = Site::with(knots, vec![Storage::Memory]).await;
        let (net, replica) = (site.0.net(0).unwrap(), site.0.replica(0).unwrap());
        let invited = net.invite_observer().of::<Flag>().of::<User>().await;
        assert!(matches!(invited, Err(GrantError::Confidential(_))));
        assert!(matches!(net.invite_observer().await, Err(GrantError::Empty)));
        let invited = net.invite_observer().of::<Salary>().await;
        assert!(matches!(invited, Err(GrantError::Undeclared(_))));
        let ticket = site.invite().await;
        assert!(net.observers().grant::<User>(ticket.grant()).await.is_err());

        // Nor does a grant count that another program has written.
        let forged = replica.edit(ticket.grant(), Author::Server(replica.me()), |grant| {
            grant.insert(ObserverGrant::kinds, &"user".to_owned());
            Ok(())
        });
        forged.await.unwrap();
        let observer = site.place(Observer::in_memory().with::<Own>(), 1);
        let refused = observer.join(&ticket.to_string()).await.unwrap_err();
        assert!(refused.to_string().contains("contain credentials"), "{refused}");

        let site = Site::with(model::schema(), vec![Storage::Memory]).await;
        let invited = site.0.net(0).unwrap().invite_observer().of::<model::Space>().await;
        assert!(matches!(invited, Err(GrantError::Undeclared(_))), "knot-server has no observers");

        let site = Site::with(schema().with::<Own>(), vec![Storage::Memory]).await;
        site.0.net(0).unwrap().invite_observer().of::<Own>().await.unwrap();
    });
}

#[test]
fn a_full_member_sends_further_observers_away() {
    quic::run(async {
        let site = Arc::new(Site::new(1).await);
        let (ticket, mut connections) = (site.invite().await, Vec::new());
        let ports: Vec<u16> = (100..).take(MAX_OBSERVERS).collect();
        for ports in ports.chunks(128) {
            let dial = |&port| {
                let (site, ticket) = (Arc::clone(&site), ticket.clone());
                async move { site.dial(&ticket, b"knot-observer/1", port).await.unwrap() }
            };
            connections.extend(ports.iter().map(dial).collect::<JoinSet<_>>().join_all().await);
        }
        assert!(eventually(|| site.grants(0).connected() == MAX_OBSERVERS).await);
        let further = site.dial(&ticket, b"knot-observer/1", 1).await.unwrap();
        let closed = timeout(PATIENCE, further.closed()).await.unwrap();
        assert!(closed.to_string().contains("already serves 1024 observers"), "{closed}");

        connections.pop().unwrap().close(0_u32.into(), b"");
        let observer = site.place(Observer::in_memory().with::<Flag>(), 2);
        observer.join(&ticket.to_string()).await.unwrap();
    });
}
