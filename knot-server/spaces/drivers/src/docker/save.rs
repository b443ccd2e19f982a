//! Saves a container as an image while its programs run.
//!
//! The engine lists a directory before it reads the files, and gives up if one has changed meanwhile. So the driver
//! tries again. It pauses the container only for the last attempt, because the user's terminals stop too.

use std::time::Duration;

use knot_core::agent::workspace::SERVICES_PATH;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::{
    Docker,
    engine::{Client, EngineResult, failure::met_a_changing_file},
};

/// How often to try without a pause.
const RUNNING_ATTEMPTS: usize = 2;
/// How long the agent may take to remove an announcement of services. It looks for one every two seconds.
const ANNOUNCEMENT_LIMIT: Duration = Duration::from_secs(10);
/// How often to check that.
const ANNOUNCEMENT_INTERVAL: Duration = Duration::from_millis(250);

impl Docker {
    /// Saves a running container, and returns the id of the image.
    pub(super) async fn save_running(
        &self,
        client: &Client,
        id: &str,
        repository: &str,
        tag: &str,
    ) -> EngineResult<String> {
        until_taken(|| client.text(id, SERVICES_PATH)).await;
        let thaw = CancellationToken::new();
        let _thaw_at_end = thaw.clone().drop_guard();
        let pause = self.paused.hold(client, id, &thaw);
        despite_changes(|| client.save(id, repository, tag), pause).await
    }
}

/// Waits until the agent has removed the last announcement. It would vanish during the save, or get into the image and
/// mislead the next agent. A system without services keeps an empty file.
async fn until_taken<F: Future<Output = EngineResult<String>>>(read: impl Fn() -> F) {
    let taken = async {
        while read().await.is_ok_and(|text| !text.is_empty()) {
            sleep(ANNOUNCEMENT_INTERVAL).await;
        }
    };
    timeout(ANNOUNCEMENT_LIMIT, taken).await.ok();
}

/// Repeats a save that meets changing files.
async fn despite_changes<F: Future<Output = EngineResult<String>>>(
    save: impl Fn() -> F,
    pause: impl Future<Output = EngineResult<()>>,
) -> EngineResult<String> {
    for _ in 0..RUNNING_ATTEMPTS {
        match save().await {
            Err(failure) if met_a_changing_file(&failure) => {
                info!(%failure, "a file changed during the save of a container; trying again");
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

    const VANISHED: &str =
        "failed to create diff tar stream: lstat /mount/a.o: no such file or directory";

    /// Returns whether saving succeeds, and its steps, if the first attempts fail with a message.
    async fn outcome(failures: usize, message: &str, can_pause: bool) -> (bool, String) {
        let (steps, attempts) = (RefCell::new(Vec::new()), Cell::new(0));
        let save = || async {
            steps.borrow_mut().push("save");
            let message = message.to_owned();
            match attempts.replace(attempts.get() + 1) < failures {
                true => Err(Failure::DockerResponseServerError { status_code: 500, message }),
                false => Ok(String::new()),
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
    async fn a_save_that_meets_a_changing_file_is_repeated_and_at_last_paused() {
        for (failures, message, can_pause, is_saved, steps) in [
            (0, VANISHED, true, true, "save"),
            (1, VANISHED, true, true, "save save"),
            (2, "archive/tar: write too long", true, true, "save save pause save"),
            (2, VANISHED, false, true, "save save pause save"),
            (99, VANISHED, true, false, "save save pause save"),
            (1, "no space left on device", true, false, "save"),
        ] {
            assert_eq!(outcome(failures, message, can_pause).await, (is_saved, steps.to_owned()));
        }
    }

    /// Returns the number of looks at an announcement that the first ones find.
    async fn looks(present: usize) -> usize {
        let count = Cell::new(0);
        let read = || async {
            let is_present = count.replace(count.get() + 1) < present;
            Ok(if is_present { "{}" } else { "" }.to_owned())
        };
        until_taken(read).await;
        count.get()
    }

    #[tokio::test(start_paused = true)]
    async fn a_save_waits_until_the_agent_has_taken_the_announcement() {
        assert_eq!([looks(0).await, looks(3).await], [1, 4]);
        assert!(looks(999).await < 999);
    }
}
