//! Limits the number of connections that have not signed in.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use parking_lot::Mutex;

/// Maximum number of such connections in total.
const MAX_CONNECTIONS: usize = 100;
/// Maximum number per address. An entire office may share one address.
const MAX_PER_ADDRESS: usize = 20;

/// Number of connections that have not signed in, by address.
#[derive(Clone, Debug, Default)]
pub(super) struct Limits(Arc<Mutex<HashMap<IpAddr, usize>>>);

/// The slot of one connection. Dropping it frees the slot.
#[derive(Debug)]
pub(super) struct Slot {
    limits: Limits,
    address: IpAddr,
}

impl Limits {
    /// Returns a slot for a new connection from `address`, or `None` if there is no room.
    pub(super) fn take(&self, address: IpAddr) -> Option<Slot> {
        let address = address.to_canonical();
        let mut counts = self.0.lock();
        let own = counts.get(&address).copied().unwrap_or_default();
        if own >= MAX_PER_ADDRESS || counts.values().sum::<usize>() >= MAX_CONNECTIONS {
            return None;
        }
        counts.insert(address, own + 1);
        drop(counts);
        Some(Slot { limits: self.clone(), address })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut counts = self.limits.0.lock();
        if let Some(own) = counts.get_mut(&self.address) {
            *own -= 1;
            if *own == 0 {
                counts.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_has_a_limit_and_slots_are_freed() {
        let limits = Limits::default();
        let own: IpAddr = [192, 0, 2, 1].into();
        let slots: Vec<_> = (0..MAX_PER_ADDRESS).map(|_| limits.take(own).unwrap()).collect();
        assert!(limits.take(own).is_none());
        let mapped: IpAddr = "::ffff:192.0.2.1".parse().unwrap();
        assert!(limits.take(mapped).is_none(), "it is the same address");
        let other = limits.take([192, 0, 2, 2].into());
        assert!(other.is_some());
        drop(slots);
        assert!(limits.take(own).is_some());
    }
}
