//! Decides when this server tries its engines with throwaway containers, and publishes the results.

mod schedule;

use std::time::Duration;

use futures_util::future::join_all;
use knot_core::{net::Net, replica::Replica, with_causes};
use knot_engine::Platform;
use knot_facts::{
    freshness::DataFreshness,
    trials::{Flaws, Report},
};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use self::schedule::Schedule;
use super::protections::try_engine;
use crate::context::engines::Engines;

/// How often to check whether a trial is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The number of requests so far.
#[derive(Default)]
struct Requests(watch::Sender<u64>);

/// Requests a new trial of this server's engines. Returns the number that [`Report::served`] then reaches,
/// or `None` while the server runs no spaces.
pub fn request(replica: &Replica) -> Option<u64> {
    let requests = replica.shared(Requests::default);
    requests.0.send_modify(|count| *count = count.saturating_add(1));
    let number = *requests.0.borrow();
    (!requests.0.is_closed()).then_some(number)
}

/// Runs the trials that are requested or due, until the future is dropped.
pub async fn run(net: Net, engines: Engines, freshness: DataFreshness, is_routine: bool) {
    let replica = net.keyring().replica();
    let mut requests = replica.shared(Requests::default).0.subscribe();
    let mut schedule = Schedule::new(is_routine);
    let mut report = Report { is_routine, ..Report::default() };
    loop {
        if report != Report::of(replica, replica.me()) {
            report.publish(replica).await.ok();
        }
        if *requests.borrow_and_update() == report.served {
            timeout(CHECK_INTERVAL, requests.changed()).await.ok();
        }
        // A later request needs a later trial: the operator may have mended something in between.
        let requested = *requests.borrow();
        let mut usable = engines.watch().borrow().responding.clone();
        usable.retain(|platform| platform.runs_containers() && freshness.now().may_act());
        report
            .engines
            .retain(|name, _| name.parse::<Platform>().is_ok_and(|on| usable.contains(&on)));
        for platform in &usable {
            if let Some(driver) = engines.driver(*platform) {
                schedule.observe(*platform, driver.surroundings().await);
            }
        }
        let due = schedule.due(&usable, requested > report.served, Instant::now());
        let trials = Vec::from_iter(due.iter().map(|platform| attempt(&net, &engines, *platform)));
        let results = join_all(trials).await;
        for (platform, flaws) in due.into_iter().zip(results) {
            schedule.note(platform, flaws.as_ref().is_some_and(Flaws::any), Instant::now());
            let Some(flaws) = flaws else { continue };
            if flaws.network.is_some() {
                // Such a trial starts no container, so it is cheap.
                schedule.retry_soon(platform);
            }
            if flaws.any() && report.engines.get(&platform.to_string()) != Some(&flaws) {
                tracing::warn!(%platform, ?flaws, "an engine has not passed its trial");
            }
            report.engines.insert(platform.to_string(), flaws);
        }
        report.served = requested;
    }
}

/// Tries one engine. Returns `None` if its platform has no trial.
async fn attempt(net: &Net, engines: &Engines, platform: Platform) -> Option<Flaws> {
    match try_engine(net, &**engines.driver(platform)?).await {
        Ok(trial) => trial.map(Flaws::of),
        Err(error) => Some(Flaws { unchecked: [with_causes(&error)].into(), ..Flaws::default() }),
    }
}
