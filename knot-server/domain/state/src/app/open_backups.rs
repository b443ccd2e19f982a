//! Limits how many backups are open at once, because each has its repository's index in memory.

use std::time::Duration;

use knot_admission::{Admission, Holder, Seat};
use knot_core::{id::Id, model::User};

use crate::problem::{Code, Problem};

/// Maximum number of open backups.
const MAX_OPEN: usize = 12;
/// Maximum number of those for one user.
const MAX_OPEN_PER_USER: usize = 3;
/// Maximum number of requests that wait.
const MAX_WAITING: usize = 256;
/// How long each may wait.
const MAX_WAIT: Duration = Duration::from_secs(20);

/// The backups that users are reading through this server.
pub struct OpenBackups(Admission<Reader>);

/// The slot of one open backup. Dropping it frees the slot.
pub struct Slot {
    _seat: Seat<Reader>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Reader(Id<User>);

impl Holder for Reader {
    fn limit(self) -> usize {
        MAX_OPEN_PER_USER
    }
}

impl Default for OpenBackups {
    fn default() -> Self {
        Self(Admission::lasting(MAX_OPEN, MAX_WAITING, MAX_WAIT))
    }
}

impl OpenBackups {
    /// Waits for a slot. Fails if too many requests wait, or for too long.
    pub async fn wait(&self, user: Id<User>) -> Result<Slot, Problem> {
        let seat = self.0.wait(&[Reader(user)]).await.map_err(|reason| {
            if self.0.should_warn() {
                tracing::warn!(%user, %reason, "request for a backup rejected: too many are open");
            }
            let detail = "too many backups are being read: try again when a download has ended";
            Problem { retry_after: Some(1), ..Problem::new(Code::Busy, detail) }
        })?;
        Ok(Slot { _seat: seat })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_download_above_the_limit_waits() {
        let (open, user) = (OpenBackups::default(), Id::default());
        let mut slots = Vec::new();
        for _ in 0..MAX_OPEN_PER_USER {
            slots.push(open.wait(user).await.unwrap());
        }
        let mut next = open.wait(user).boxed();
        assert!(next.as_mut().now_or_never().is_none());
        drop(slots);
        assert!(next.await.is_ok());
    }
}
