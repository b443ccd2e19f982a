//! Observers whose member loses its cluster.

use std::sync::Arc;

use knot_core::{
    net::{
        KeyPair,
        tls::{self, Accept, KeyStatus},
    },
    node,
    observer::Status,
    prelude::*,
    sim::quic,
};
use quinn::{Endpoint, TokioRuntime};
use tokio::time::sleep;

use super::fixture::{
    Flag, OBSERVER, PATIENCE, SECOND, Site, address, drain, expected, levels, reaches, shows,
};

fn cut_off(site: &Site, at: usize) -> Status {
    Status::MemberCutOff(site.0.id(at).unwrap(), node::Status::Unreachable)
}

#[test]
fn an_observer_says_that_its_member_is_cut_off_and_leaves_it() {
    quic::run(async {
        let site = Site::new(3).await;
        site.set(0, "dark", 1).await;
        let (observer, member) = site.follow(1).await;
        site.cut_off(member);
        site.set((member + 1) % 3, "dark", 0).await;
        let status = reaches(&observer, |status| !matches!(status, Status::Current(_))).await;
        assert_eq!(status, cut_off(&site, member));
        assert!(status.is_connected() && status.to_string().contains("no other member responds"));
        observer.wait_until_current(2 * SECOND).await.unwrap();
        assert_eq!(levels(&observer), expected(&[("dark", 0)]));
    });
}

#[test]
fn an_observer_stays_and_joins_while_no_member_is_better() {
    quic::run(async {
        let site = Site::new(2).await;
        let ticket = site.invite().await;
        let (observer, _) = site.follow(1).await;
        site.0.network().partition(OBSERVER, &[]);
        sleep(4 * SECOND).await;
        let member = (0..2).find(|at| observer.status() == cut_off(&site, *at)).unwrap();
        let mut statuses = observer.watch_status();
        statuses.mark_unchanged();
        site.set(member, "dark", 1).await;
        assert!(observer.wait_until_current(20 * SECOND).await.is_err());
        assert!(!statuses.has_changed().unwrap());
        assert_eq!(levels(&observer), expected(&[("dark", 1)]));

        let second = site.place(Observer::in_memory().with::<Flag>(), 2);
        let second = second.join(&ticket).await.unwrap();
        assert!(matches!(second.status(), Status::MemberCutOff(..)), "{}", second.status());
        site.0.network().heal();
        observer.wait_until_current(PATIENCE).await.unwrap();
    });
}

#[test]
fn an_observer_keeps_the_edits_of_the_member_that_it_leaves() {
    quic::run(async {
        let site = Site::new(3).await;
        site.set(0, "dark", 1).await;
        let (observer, member) = site.follow(1).await;
        let (other, mut updates) = ((member + 1) % 3, observer.all::<Flag>().watch());
        site.cut_off(member);
        site.set(member, "dark", 2).await;
        site.set(other, "light", 1).await;
        reaches(&observer, |status| *status == Status::ClusterBehind).await;
        assert_eq!(levels(&observer), expected(&[("dark", 2), ("light", 1)]));
        drain(&mut updates).await;

        // It does not return to the member that is cut off.
        sleep(10 * SECOND).await;
        site.set(member, "missed", 1).await;
        site.set(other, "light", 2).await;
        sleep(SECOND).await;
        assert_eq!(drain(&mut updates).await, [("light".to_owned(), Some(2))]);
        site.0.network().heal();
        shows(&observer, &[("dark", 2), ("light", 2), ("missed", 1)]).await;
        observer.wait_until_current(PATIENCE).await.unwrap();
    });
}

#[test]
fn a_member_that_is_cut_off_does_not_hide_a_revocation() {
    quic::run(async {
        let site = Site::new(3).await;
        let (observer, member) = site.follow(1).await;
        site.cut_off(member);
        let grants = site.grants((member + 1) % 3);
        grants.revoke(grants.list()[0].id()).await.unwrap();
        reaches(&observer, |status| *status == Status::Revoked).await;
    });
}

#[test]
fn unknown_callers_do_not_cut_off_a_member_with_a_link() {
    quic::run(async {
        let site = Site::new(2).await;
        let (observer, member) = site.follow(1).await;
        let mut statuses = observer.watch_status();
        statuses.mark_unchanged();
        // A server that was removed long ago still runs.
        let key = KeyPair::from_seed(&[7; 32]).unwrap();
        let chain = site.0.identity(0).unwrap().chain(&key).unwrap();
        let any = Accept::Known(Arc::new(|_| KeyStatus::Accepted));
        let config = tls::client_config(&key, chain, any, b"knot-observer/1").unwrap();
        let (socket, runtime) =
            (site.0.network().socket(OBSERVER, address(2)), Arc::new(TokioRuntime));
        let caller =
            Endpoint::new_with_abstract_socket(tls::endpoint(), None, socket, runtime).unwrap();
        for _ in 0..3 {
            let call = caller.connect_with(config.clone(), site.0.address(member).unwrap(), "knot");
            let _refused = call.unwrap().await;
            sleep(SECOND).await;
        }
        assert_eq!(site.0.net(member).unwrap().unknown_callers(), 1);
        assert!(!statuses.has_changed().unwrap(), "{}", observer.status());
    });
}

#[test]
fn a_member_sends_its_observers_away_once_it_lacks_data() {
    quic::run(async {
        let site = Site::new(2).await;
        let (observer, member) = site.follow(1).await;
        site.0.replica(member).unwrap().set_rebuilding(true);
        let other = Status::Current(site.0.id(1 - member).unwrap());
        reaches(&observer, |status| *status == other).await;
    });
}
