//! Congestion control: quinn's Cubic, with two changes.
//!
//! - Cubic takes each lost packet for congestion, so it crawls on a path that loses packets at
//!   random. It learns of a loss only if there are other [`Signs`] of congestion.
//! - With a full window, quinn sends no keep-alives and no acknowledgements, only probes at doubling
//!   intervals. After a pause of 20 s, the next probe may come 20 s later, when the other end has
//!   given up. So the window of a stalled connection opens for each keep-alive.
//!
//! With a round trip of 80 ms and 2 % loss, plain Cubic's window stays at a few packets.
//!
//! The other signs are a queue that delays every packet, the loss of more than a tenth of the
//! recent bytes, and a router's mark. Short paths nearly always show the first, so they behave like
//! plain Cubic. So does a connection whose route becomes longer. After seconds of heavy loss, Cubic
//! needs 20 s or more to fill a long path again.
//!
//! quinn's BBR was rejected. quinn calls it experimental. Its estimate of the bandwidth never
//! falls, and every 10 s it shrinks the window for 200 ms. It also draws random numbers, so a seed
//! would no longer replay a simulation.

use std::{
    any::Any,
    sync::Arc,
    time::{Duration, Instant},
};

use quinn::{
    Connection,
    congestion::{Controller, ControllerFactory, Cubic, CubicConfig},
};
use quinn_proto::RttEstimator;
use tokio::sync::Notify;

/// Initial congestion window, in bytes. It has room for the first MTU probe, which is as long as many
/// normal packets: quinn sends no close frame while the window is full.
const INITIAL_WINDOW: u64 = 64 << 10;
/// Number of packets that the window always has room for. So later probes do not fill it either.
const MIN_PACKETS: u64 = 4;
/// Time without an acknowledgement after which a connection is stalled.
const STALLED_AFTER: Duration = Duration::from_secs(1);
/// Minimum time between two batches of packets that a stalled connection sends beyond its window.
/// It is shorter than the interval of keep-alives.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// Share of lost bytes above which losses are not random, in percent.
const MAX_RANDOM_LOSS: u64 = 10;
/// Number of recent bytes over which that share is measured.
const LOSS_MEMORY: u64 = 256 << 10;
/// A sender that has nothing more to send, and fewer bytes than this in flight, congests nothing.
const SPARSE_FLIGHT: u64 = 16 << 10;

/// Creates the controller of each connection.
pub(super) struct Factory;

impl ControllerFactory for Factory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let mut config = CubicConfig::default();
        config.initial_window(INITIAL_WINDOW);
        Box::new(Tolerant {
            cubic: Cubic::new(Arc::new(config), now, mtu),
            signs: Signs::new(now),
            mtu,
            acknowledgements: 0,
            acknowledged_at: now,
            sent_at: now,
            sent: Arc::default(),
        })
    }
}

/// Returns how often the other end has acknowledged new packets, and a signal of each packet that is sent on the
/// current path; `None` with another controller.
pub(super) fn traffic(connection: &Connection) -> Option<(u64, Arc<Notify>)> {
    let controller = connection.congestion_state().into_any().downcast::<Tolerant>().ok()?;
    Some((controller.acknowledgements, controller.sent))
}

#[derive(Clone)]
struct Tolerant {
    cubic: Cubic,
    signs: Signs,
    mtu: u16,
    acknowledgements: u64,
    acknowledged_at: Instant,
    sent_at: Instant,
    sent: Arc<Notify>,
}

impl Controller for Tolerant {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet: u64) {
        self.sent_at = now;
        self.sent.notify_waiters();
        self.cubic.on_sent(now, bytes, last_packet);
    }

    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        app_limited: bool,
        rtt: &RttEstimator,
    ) {
        self.signs.delivered(now, bytes, now.saturating_duration_since(sent), rtt.min());
        self.cubic.on_ack(now, sent, bytes, app_limited, rtt);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, app_limited: bool, last: Option<u64>) {
        self.acknowledgements += 1;
        self.acknowledged_at = now;
        self.signs.is_sparse = app_limited && in_flight < SPARSE_FLIGHT;
        self.cubic.on_end_acks(now, in_flight, app_limited, last);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, persistent: bool, lost: u64) {
        // Without a loss, a router has marked a packet.
        if persistent || lost == 0 || self.signs.lost(lost) == Loss::Congestion {
            self.cubic.on_congestion_event(now, sent, persistent, lost);
        }
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.mtu = mtu;
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        // The clock that quinn uses, which simulations pause.
        let now = tokio::time::Instant::now().into_std();
        let is_stalled = now.saturating_duration_since(self.acknowledged_at) >= STALLED_AFTER;
        if is_stalled && now.saturating_duration_since(self.sent_at) >= PROBE_INTERVAL {
            u64::MAX
        } else {
            self.cubic.window().max(MIN_PACKETS * u64::from(self.mtu))
        }
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

/// The likely cause of a loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    Random,
    Congestion,
}

/// The signs of a congested path: a queue that delays every packet of a round trip, or heavy loss.
#[derive(Clone, Debug)]
struct Signs {
    /// The round-trip time of the path without a queue.
    shortest: Duration,
    /// The shortest round-trip times in the previous round and in this one.
    recent: [Duration; 2],
    round_began: Instant,
    delivered: u64,
    lost: u64,
    is_sparse: bool,
}

impl Signs {
    fn new(now: Instant) -> Self {
        Self {
            shortest: Duration::ZERO,
            recent: [Duration::ZERO; 2],
            round_began: now,
            // So that the first loss is not a large share.
            delivered: INITIAL_WINDOW,
            lost: 0,
            is_sparse: false,
        }
    }

    fn delivered(&mut self, now: Instant, bytes: u64, round_trip: Duration, shortest: Duration) {
        let [previous, this] = self.recent;
        if now.saturating_duration_since(self.round_began) >= shortest {
            (self.recent, self.round_began) = ([this, round_trip], now);
        } else {
            self.recent = [previous, this.min(round_trip)];
        }
        self.shortest = shortest;
        self.delivered += bytes;
        if self.delivered + self.lost > LOSS_MEMORY {
            (self.delivered, self.lost) = (self.delivered / 2, self.lost / 2);
        }
    }

    fn lost(&mut self, bytes: u64) -> Loss {
        if self.is_sparse {
            return Loss::Random;
        }
        self.lost += bytes;
        let has_queue = self.recent.iter().all(|time| *time > self.shortest + self.shortest / 4);
        let is_heavy = 100 * self.lost > MAX_RANDOM_LOSS * (self.delivered + self.lost);
        if has_queue || is_heavy { Loss::Congestion } else { Loss::Random }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the verdict on the last loss, on a path of 80 ms that loses one packet in `period`.
    fn verdict(round_trip_ms: u64, period: u64) -> Loss {
        let [shortest, round_trip] = [80, round_trip_ms].map(Duration::from_millis);
        let began = Instant::now();
        let (mut signs, mut verdict) = (Signs::new(began), None);
        for n in 1..=1_000 {
            if n % period == 0 {
                verdict = Some(signs.lost(1_200));
            } else {
                signs.delivered(began + Duration::from_millis(n), 1_200, round_trip, shortest);
            }
        }
        verdict.unwrap()
    }

    #[test]
    fn a_probe_leaves_room_for_another_packet() {
        let mut controller = Arc::new(Factory).build(Instant::now(), 1_200);
        for (mtu, probe) in [(1_200, 33_100), (33_100, 49_050), (64_000, 65_000)] {
            controller.on_mtu_update(mtu);
            assert!(controller.window() > probe + u64::from(mtu), "with packets of {mtu} bytes");
        }
    }

    #[test]
    fn a_loss_is_congestion_only_with_a_queue_or_many_other_losses() {
        assert_eq!(verdict(85, 50), Loss::Random);
        assert_eq!(verdict(110, 50), Loss::Congestion);
        assert_eq!(verdict(85, 6), Loss::Congestion);
    }
}
