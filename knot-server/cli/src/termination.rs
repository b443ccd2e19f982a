//! Delays the signals that end this program, so that it can close its streams first.

use std::fs;
use std::future::poll_fn;
use std::task::Poll;

use signal_hook::low_level::emulate_default_handler;
use tokio::signal::unix::{SignalKind, signal};

use super::failure::Failure;

/// The signals with which users and their terminals end a program.
pub(crate) const SIGNALS: &[SignalKind] =
    &[SignalKind::hangup(), SignalKind::interrupt(), SignalKind::quit(), SignalKind::terminate()];

/// Waits for one of these signals. Leaves those alone that the program ignores, as it does under `nohup`.
pub(crate) async fn first_of(kinds: &[SignalKind]) -> SignalKind {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let handled = kinds.iter().filter(|kind| !is_ignored(&status, **kind));
    let mut handlers =
        Vec::from_iter(handled.filter_map(|kind| Some((*kind, signal(*kind).ok()?))));
    poll_fn(|context| {
        for (kind, handler) in &mut handlers {
            if handler.poll_recv(context).is_ready() {
                return Poll::Ready(*kind);
            }
        }
        Poll::Pending
    })
    .await
}

/// Lets a signal end this program, so that a shell also ends its loop. Returns only if that fails.
pub(crate) fn die(kind: SignalKind) -> Failure {
    let number = kind.as_raw_value();
    emulate_default_handler(number).ok();
    Failure::local(format!("signal {number} has ended this program"))
}

/// Returns whether a process with this status file ignores a signal. Without the file, SIGHUP may be ignored.
fn is_ignored(status: &str, kind: SignalKind) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    match mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok()) {
        Some(mask) => (mask >> (kind.as_raw_value() - 1)) & 1 == 1,
        None => kind == SignalKind::hangup(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_signals_stay_ignored() {
        let ignored =
            |status: &str| Vec::from_iter(SIGNALS.iter().map(|kind| is_ignored(status, *kind)));
        let in_background = "SigBlk:\t0000000000000001\nSigIgn:\t0000000000001006\n";
        assert_eq!(ignored(in_background), [false, true, true, false]);
        assert_eq!(ignored("SigIgn:\t0000000000000001\n"), [true, false, false, false]);
        assert_eq!(ignored(""), [true, false, false, false]);
    }
}
