//! The grace periods of live entries, on members and observers.

use knot_core::{model::Server, prelude::*, sim::quic};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::fixture::{Instance, SECOND, Site, eventually};

/// A live entry without a grace period.
#[derive(Serialize, Deserialize)]
struct Load;

impl LiveValue for Load {
    const KIND: &'static str = "load";
}

/// Returns a cluster whose members have an instance each, and an observer with its member.
async fn running(members: usize) -> (Site, Observer, usize) {
    let site = Site::new(members).await;
    (0..members).for_each(|at| site.instances(at).set("web", &Instance).unwrap().keep());
    let (observer, member) = site.follow(1).await;
    let is_complete = |instances: &LiveEntries<Instance>| site.owners(instances).len() == members;
    assert!(eventually(|| (0..members).all(|at| is_complete(&site.instances(at)))).await);
    assert!(eventually(|| is_complete(&observer.live())).await);
    (site, observer, member)
}

#[test]
fn a_pause_ends_only_entries_without_a_grace_period_and_a_crash_ends_all() {
    quic::run(async {
        let (mut site, observer, member) = running(3).await;
        let owner = (member + 1) % 3;
        let loads = site.0.replica(member).unwrap().live::<Load>();
        site.0.replica(owner).unwrap().live().set("cpu", &Load).unwrap().keep();
        assert!(eventually(|| loads.list().len() == 1).await);
        let mut updates = observer.live::<Instance>().watch();
        while timeout(SECOND / 10, updates.recv()).await.is_ok() {}

        site.cut_off(owner);
        sleep(3 * SECOND).await;
        assert!(loads.list().is_empty());
        site.0.network().heal();
        assert!(timeout(Instance::GRACE + SECOND, updates.recv()).await.is_err());
        assert_eq!(loads.list().len(), 1);

        site.0.kill(owner).await;
        assert!(timeout(Instance::GRACE, updates.recv()).await.is_err());
        let ended = timeout(3 * SECOND, updates.recv()).await.unwrap();
        assert!(
            matches!(ended, Some(LiveUpdate::Ended(entry)) if site.index(entry.owner) == owner)
        );
    });
}

#[test]
fn a_clean_stop_and_a_removal_end_entries_at_once() {
    quic::run(async {
        let (mut site, observer, member) = running(3).await;
        let [stopped, removed] = [(member + 1) % 3, (member + 2) % 3];
        let shown =
            |site: &Site| [site.owners(&site.instances(member)), site.owners(&observer.live())];
        site.0.stop(stopped).await;
        sleep(SECOND / 2).await;
        assert!(shown(&site).iter().all(|owners| owners.len() == 2 && !owners.contains(&stopped)));

        site.0.kill(removed).await;
        sleep(3 * SECOND).await;
        assert!(shown(&site).iter().all(|owners| owners.contains(&removed)));
        let document = Id::<Server>::from_uuid(site.0.id(removed).unwrap().0);
        site.0.replica(member).unwrap().all().delete(document).await.unwrap();
        sleep(SECOND / 2).await;
        assert_eq!(shown(&site), [[member], [member]]);

        site.0.stop(member).await;
        sleep(SECOND / 2).await;
        assert!(observer.live::<Instance>().list().is_empty());
    });
}

#[test]
fn an_observer_without_a_member_keeps_entries_for_their_grace_period() {
    quic::run(async {
        let (site, observer, _) = running(1).await;
        site.partition(&[]);
        sleep(Instance::GRACE).await;
        assert_eq!(
            (observer.status().is_connected(), site.owners(&observer.live())),
            (false, vec![0])
        );
        sleep(3 * SECOND).await;
        assert!(observer.live::<Instance>().list().is_empty());
    });
}
