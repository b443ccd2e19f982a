//! Limits the number of connections that have not signed in.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use parking_lot::Mutex;

/// Maximum number of such connections in total.
const MAX_CONNECTIONS: usize = 100;
/// Maximum number per IPv4 address or IPv6 `/64`. An entire office may share one address.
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
        let address = match address.to_canonical() {
            IpAddr::V6(address) => IpAddr::V6((address.to_bits() >> 64 << 64).into()),
            address => address,
        };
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
    fn the_addresses_of_an_ipv6_subnet_share_a_limit() {
        let limits = Limits::default();
        let take = |address: &str| limits.take(address.parse().unwrap());
        let _slots: Vec<_> =
            (0..MAX_PER_ADDRESS).map(|n| take(&format!("fd00::{n}")).unwrap()).collect();
        assert!(take("fd00::ffff").is_none());
        assert!(take("fd00:0:0:1::1").is_some());
    }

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
