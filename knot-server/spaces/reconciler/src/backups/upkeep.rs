//! Runs the work around backups: the choice of keepers, audits, retention and pruning.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use knot_backups::volumes::catalogue;
use knot_core::{
    id::{Id, ServerId},
    model::{KeeperStatus, Space, SpaceBackups},
    replica::Changed,
    schema::Entity as _,
};
use knot_facts::{backups::AuditRequest, failure::Failure};
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    audit::Audit,
    healing::{self, is_setting},
    pruning::{self, Garbage},
    retention,
    trimming::trim,
};
use crate::context::Context;

/// How often all keepers are audited, in addition to each new link.
const AUDIT_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// How long a keeper that has failed gets no request, unless something changes.
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// How long changes are collected for one round.
const PAUSE: Duration = Duration::from_secs(2);

/// Maintains this server's backups in the store and on keepers, until the server stops.
pub(crate) async fn maintain(context: Arc<Context>) {
    let garbage = Garbage::default();
    tokio::select! {
        () = context.stop.cancelled() => {}
        () = retention::run(&context) => {}
        () = healing::run(&context) => {}
        () = audit_and_trim(&context, &garbage) => {}
        () = pruning::run(&context, &garbage) => {}
    }
}

async fn audit_and_trim(context: &Context, garbage: &Garbage) {
    let replica = &context.replica;
    let requests = replica.shared(AuditRequest::default);
    let changes = replica.watch_where(|changed| match changed {
        Changed::Document(doc) => doc.kind == Space::KIND || is_setting(changed),
        // A keeper's presence changes with each start of it, and with each new link.
        Changed::Record(doc) => [SpaceBackups::KIND, KeeperStatus::KIND].contains(&doc.kind),
    });
    let mut changes = changes.ignoring(&Space::REMARKS).relaxed();
    let (mut audit, mut failed) = (Audit::default(), BTreeSet::<ServerId>::new());
    let (mut next_audit, mut next_thorough) = (Instant::now(), Instant::now() + AUDIT_INTERVAL);
    loop {
        let first = tokio::select! {
            changed = changes.next() => Some(changed),
            () = requests.0.notified() => None,
            () = sleep_until(next_audit) => None,
        };
        sleep(PAUSE).await;
        context.freshness.watch().wait_for(|freshness| freshness.may_act()).await.ok();
        let (mut needs_audit, mut spaces) = (first.is_none(), BTreeSet::<Id<Space>>::new());
        for changed in first.into_iter().chain(std::iter::from_fn(|| changes.try_next())) {
            match changed.subject().kind {
                Space::KIND | SpaceBackups::KIND => {
                    spaces.insert(Id::from_uuid(changed.subject().uuid));
                }
                _ => needs_audit = true,
            }
        }
        if needs_audit {
            let is_thorough = next_thorough <= Instant::now();
            if is_thorough {
                next_thorough = Instant::now() + AUDIT_INTERVAL;
            }
            (next_audit, failed) = (next_thorough, BTreeSet::new());
            if let Err(Failure(why)) = audit.run(context, is_thorough, garbage, &mut failed).await {
                tracing::warn!(why, "checking the copies on keepers failed");
            }
            spaces.extend(catalogue::spaces(replica));
        }
        for space in spaces {
            if let Err(Failure(why)) = trim(context, space, garbage, &mut failed).await {
                tracing::warn!(%space, why, "removing old copies from keepers failed");
            }
        }
        if !failed.is_empty() {
            next_audit = next_audit.min(Instant::now() + RETRY_DELAY);
        }
    }
}
