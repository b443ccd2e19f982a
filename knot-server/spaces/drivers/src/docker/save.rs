//! Saves a container as an image while its programs run.
//!
//! The engine lists a directory before it reads the files, and gives up if a program has changed one meanwhile. Only
//! its words tell that from other failures, so the driver repeats every save that the engine refuses. It pauses the
//! container only for the last attempt, because the user's terminals stop too.

use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::{
    Docker,
    engine::{Client, EngineResult, failure::is_answer},
};

/// How often to try without a pause.
const RUNNING_ATTEMPTS: usize = 2;

impl Docker {
    /// Saves a running container, and returns the id of the image.
    pub(super) async fn save_running(
        &self,
        client: &Client,
        id: &str,
        repository: &str,
        tag: &str,
    ) -> EngineResult<String> {
        let thaw = CancellationToken::new();
        let _thaw_at_end = thaw.clone().drop_guard();
        let pause = self.paused.hold(client, id, &thaw);
        despite_changes(|| client.save(id, repository, tag), pause).await
    }
}

/// Repeats a save that the engine refuses. After a timeout, the engine may still be saving.
async fn despite_changes<F: Future<Output = EngineResult<String>>>(
    save: impl Fn() -> F,
    pause: impl Future<Output = EngineResult<()>>,
) -> EngineResult<String> {
    for _ in 0..RUNNING_ATTEMPTS {
        match save().await {
            Err(failure) if is_answer(&failure) => {
                info!(%failure, "saving a container failed; trying again");
            }
            result => return result,
        }
    }
    if let Err(failure) = pause.await {
        warn!(%failure, "pausing a container failed; saving it while it runs");
    }
    save().await
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use super::*;
    use crate::docker::engine::{Failure, failure::refusal};

    /// Returns whether saving succeeds, and its steps, if the first attempts fail.
    async fn outcome(failures: usize, is_answered: bool, can_pause: bool) -> (bool, String) {
        let (steps, attempts) = (RefCell::new(Vec::new()), Cell::new(0));
        let save = || async {
            steps.borrow_mut().push("save");
            let message = "any words".to_owned();
            match (attempts.replace(attempts.get() + 1) < failures, is_answered) {
                (true, true) => {
                    Err(Failure::DockerResponseServerError { status_code: 500, message })
                }
                (true, false) => Err(Failure::RequestTimeoutError),
                (false, _) => Ok(String::new()),
            }
        };
        let pause = async {
            steps.borrow_mut().push("pause");
            if can_pause { Ok(()) } else { Err(refusal("no freezer")) }
        };
        let is_saved = despite_changes(save, pause).await.is_ok();
        (is_saved, steps.take().join(" "))
    }

    #[tokio::test]
    async fn a_refused_save_is_repeated_and_at_last_paused() {
        for (failures, is_answered, can_pause, is_saved, steps) in [
            (0, true, true, true, "save"),
            (1, true, true, true, "save save"),
            (2, true, true, true, "save save pause save"),
            (2, true, false, true, "save save pause save"),
            (99, true, true, false, "save save pause save"),
            (1, false, true, false, "save"),
        ] {
            assert_eq!(
                outcome(failures, is_answered, can_pause).await,
                (is_saved, steps.to_owned())
            );
        }
    }
}
