//! Pauses containers for a limited time.

use std::{collections::HashMap, sync::Arc};

use knot_reconciler::drivers::{Labels, MAX_PAUSE, State};
use parking_lot::Mutex;
use tokio::{sync::oneshot, time::timeout};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{
    Docker,
    engine::{Client, EngineResult, failure::refusal},
    find::find,
    services,
};

/// The number of callers that need each container paused. The driver's other paused containers are left over from
/// a killed server.
#[derive(Clone, Default)]
pub(super) struct Paused(Arc<Mutex<HashMap<String, usize>>>);

impl Paused {
    pub(super) fn contains(&self, container: &str) -> bool {
        self.0.lock().contains_key(container)
    }

    /// Pauses a container until `thaw` is cancelled. One that has ended cannot be paused, and need not be.
    pub(super) async fn hold(&self, client: &Client, id: String, thaw: &CancellationToken) {
        *self.0.lock().entry(id.clone()).or_default() += 1;
        let (paused, is_paused) = oneshot::channel();
        let (client, all, thaw) = (client.clone(), self.clone(), thaw.clone());
        // A task of its own resumes the container, also if this call is dropped.
        tokio::spawn(async move {
            let _ = client.pause(&id).await;
            let _ = paused.send(());
            let _ = timeout(MAX_PAUSE, thaw.cancelled()).await;
            if all.release(&id) {
                let _ = client.resume(&id).await;
            }
        });
        let _ = is_paused.await;
    }

    /// Returns whether that was the last caller.
    fn release(&self, container: &str) -> bool {
        let mut all = self.0.lock();
        let others = all.remove(container).unwrap_or(1) - 1;
        all.extend((others > 0).then(|| (container.to_owned(), others)));
        others == 0
    }
}

impl Docker {
    pub(super) async fn pause_space(
        &self,
        client: &Client,
        space: Uuid,
        thaw: &CancellationToken,
    ) -> EngineResult<()> {
        let instances = find(client, Labels::filters_by_space(self.owner.cluster, space)).await?;
        let instances =
            instances.into_iter().filter(|one| one.state == State::Running).map(|one| one.id.0);
        let services =
            services::of_space(client, space).await?.into_iter().filter_map(|one| one.id);
        for id in instances.chain(services) {
            self.paused.hold(client, id.clone(), thaw).await;
            let state = client.inspect(&id).await?.and_then(|container| container.state);
            let runs = state
                .is_some_and(|state| state.running == Some(true) && state.paused == Some(false));
            if runs && !thaw.is_cancelled() {
                return Err(refusal("the engine cannot pause containers; stop the space"));
            }
        }
        Ok(())
    }
}
