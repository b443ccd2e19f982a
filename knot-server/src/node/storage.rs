//! A server whose disk is full or whose database fails or stalls: it refuses changes before it tries them, so
//! that clients can safely use another server. Sign-ins and removals get the disk's reserve.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::{Duration, Instant},
};

use axum::{
    extract::Request,
    response::{IntoResponse as _, Response},
};
use knot_api::routes::{self, Need};
use knot_server_http::{http::body, steps::Next};
use knot_server_monitoring::health::{Disk, Fault};
use knot_server_operations::{
    config::StoreLocation,
    data::{
        StoreState,
        reserve::{Purpose, Reserve},
    },
};
use knot_server_state::{
    access::Caller,
    app::App,
    problem::{Code, NotWritable, Problem},
};
use parking_lot::Mutex;
use tokio::{task::spawn_blocking, time::sleep};

use super::Node;

/// How often to check the reserve. A failed commit shows for up to a second.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Number of checks after which the reserve is refilled, or used for replication again.
const CHECKS_PER_ROUND: u32 = 20;
/// No disk fills this many bytes within [`AMPLE_ROOM_TIME`].
const AMPLE_ROOM: u64 = 1 << 30;
const AMPLE_ROOM_TIME: Duration = Duration::from_millis(10);
/// How long a sign-in may take on a stalled server. Some need a write, such as that of a used code.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// The answer to a change that was admitted before a stall was known.
const IN_DOUBT: &str = "this server waits for its database, so the change may or may not be saved: check that, \
                        then use another server";

/// What is known about the room on the disk. Asking the system takes a hundredth of a write's time.
#[derive(Default)]
pub(super) struct Room {
    /// Until when there is ample room. Locked while a thread asks, so that a disk that hangs blocks only one.
    ample_until: Mutex<Option<Instant>>,
    was_full: AtomicBool,
}

impl Room {
    fn is_exhausted(&self, now: Instant, disk: impl FnOnce() -> Option<Disk>) -> bool {
        let Some(mut ample_until) = self.ample_until.try_lock() else {
            return self.was_full.load(Relaxed);
        };
        if ample_until.is_some_and(|until| now < until) {
            return false;
        }
        let Some(disk) = disk() else { return false };
        *ample_until = (disk.free >= AMPLE_ROOM).then(|| now + AMPLE_ROOM_TIME);
        self.was_full.store(disk.is_full(), Relaxed);
        disk.is_full()
    }
}

/// Refuses changes that cannot be stored. It also refuses them once this server has been removed from
/// the cluster, because no other server would learn of them.
pub(super) async fn admit(
    node: &Node,
    app: &App,
    room: &Room,
    request: Request,
    next: impl Next,
) -> Response {
    if !request.method().is_safe() && *node.net.removed().borrow() {
        return Problem::new(Code::ServerRemoved, super::api_backend::REMOVED).into_response();
    }
    let need = routes::need(request.method().as_str(), request.uri().path());
    let is_stalled = need != Need::Nothing && node.health.stall().is_some();
    let fault = match need {
        Need::Nothing => None,
        // A sign-in works without the database, and the reserve is on the disk that may hang.
        Need::Session if is_stalled => None,
        _ if node.health.refuses_writes() => Some(Fault::StoreFailing),
        _ => node.storage_fault(room),
    };
    if let Some(fault) = fault {
        let reserve = Reserve::of(&node.config.data);
        let is_admitted = match need {
            Need::Nothing | Need::Session => {
                reserve.make_room(Purpose::SignIn);
                true
            }
            Need::Removal if fault == Fault::DiskFull => {
                // Otherwise a stranger could use up the reserve.
                let is_user = Box::pin(Caller::identify(app, request.headers())).await.is_ok();
                let has_room = is_user && reserve.make_room(Purpose::Removal);
                node.store_works() || has_room && node.config.store == StoreLocation::Sqlite
            }
            Need::Removal | Need::Change => false,
        };
        if !is_admitted {
            body::discard(request).await;
            return refusal(fault, need);
        }
    }
    let stall = async {
        if is_stalled {
            sleep(SESSION_TIMEOUT).await;
        }
        node.health.refusal().await;
    };
    tokio::select! {
        biased;
        response = next.run(request) => response,
        () = stall, if need != Need::Nothing => Problem::new(Code::StorageFailed, IN_DOUBT).into_response(),
    }
}

fn refusal(fault: Fault, need: Need) -> Response {
    let remedy = match (fault, need) {
        (Fault::DiskFull, Need::Change) => "delete spaces or volumes to make room",
        _ => "ask an operator to run `knot-server doctor`",
    };
    NotWritable(format!(
        "nothing was changed, because this server {fault}: use another server, or {remedy}"
    ))
    .into_response()
}

/// Keeps the reserve complete while the disk has room. On a full disk, uses it for the changes of
/// other servers: a space that was deleted through one of them must free its files here.
pub(super) async fn keep_reserve(node: Node) {
    let (reserve, mut has_warned) = (Reserve::of(&node.config.data), false);
    loop {
        let refilled = reserve.clone();
        if let Ok(Err(error)) = spawn_blocking(move || refilled.refill()).await
            && !std::mem::replace(&mut has_warned, true)
        {
            tracing::warn!(%error, "cannot reserve disk space: on a full disk, this server cannot start");
        }
        let mut is_used = false;
        for _ in 0..CHECKS_PER_ROUND {
            sleep(CHECK_INTERVAL).await;
            if !is_used && !node.store_works() {
                reserve.make_room(Purpose::Replication);
                is_used = true;
            }
        }
    }
}

impl Node {
    fn store_works(&self) -> bool {
        *self.store.borrow() == StoreState::Working
    }

    /// Returns why a write would fail now. Unlike the readiness checks, this follows at once.
    fn storage_fault(&self, room: &Room) -> Option<Fault> {
        if room.is_exhausted(Instant::now(), || Disk::of(&self.config.data)) {
            return Some(Fault::DiskFull);
        }
        (!self.store_works()).then_some(Fault::StoreFailing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ample_room_saves_the_next_check_and_only_briefly() {
        let is_checked = |free, after| {
            let (room, now) = (Room::default(), Instant::now());
            assert!(!room.is_exhausted(now, || Some(Disk { used: 1, free })));
            room.is_exhausted(now + after, || Some(Disk { used: 1, free: 0 }))
        };
        assert!(is_checked(AMPLE_ROOM - 1, Duration::ZERO));
        assert!(!is_checked(AMPLE_ROOM, Duration::ZERO));
        assert!(is_checked(AMPLE_ROOM, AMPLE_ROOM_TIME));
    }
}
