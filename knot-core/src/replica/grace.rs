//! The grace periods of live entries: how long an entry outlasts the link to its owner.
//!
//! A value carries its period in a CBOR tag. So members need not know its type.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;

use crate::id::{DocId, ServerId};

/// The longest grace period.
pub(crate) const LONGEST: Duration = Duration::from_secs(3_600);
/// The start of a tag of eight bytes. The other four are the period in milliseconds.
const TAG: &[u8] = b"\xdblive";

/// Returns an encoded value with a grace period.
pub(crate) fn add(value: Bytes, period: Duration) -> Bytes {
    match u32::try_from(period.as_millis()).unwrap_or(u32::MAX) {
        0 => value,
        millis => [TAG, &millis.to_be_bytes(), &value].concat().into(),
    }
}

/// Returns the grace period of an encoded value.
pub(crate) fn of(value: &[u8]) -> Duration {
    let millis = value.strip_prefix(TAG).and_then(|rest| rest.first_chunk().copied());
    Duration::from_millis(millis.map_or(0, u32::from_be_bytes).into()).min(LONGEST)
}

/// The entries that their owners have not sent again since a link ended, each with the end of its grace period.
#[derive(Debug, Default)]
pub(super) struct Lingering(BTreeMap<ServerId, BTreeMap<DocId, Duration>>);

impl Lingering {
    /// Begins the grace period of an entry, unless it has begun. Returns whether the entry has one.
    pub(super) fn begin(
        &mut self,
        now: Duration,
        owner: ServerId,
        subject: DocId,
        value: &[u8],
    ) -> bool {
        let period = of(value);
        if !period.is_zero() {
            self.0.entry(owner).or_default().entry(subject).or_insert(now + period);
        }
        !period.is_zero()
    }

    /// Notes that the owner has set or ended an entry.
    pub(super) fn confirm(&mut self, owner: ServerId, subject: DocId) {
        if let Some(entries) = self.0.get_mut(&owner) {
            entries.remove(&subject);
        }
    }

    /// Removes and returns the entries whose period is over, or whose owner `is_gone`.
    pub(super) fn take_ended(
        &mut self,
        now: Duration,
        is_gone: impl Fn(ServerId) -> bool,
    ) -> Vec<(DocId, ServerId)> {
        let mut ended = Vec::new();
        self.0.retain(|owner, entries| {
            let is_gone = is_gone(*owner);
            let over = entries.extract_if(.., |_, end| is_gone || *end <= now);
            ended.extend(over.map(|(subject, _)| (subject, *owner)));
            !entries.is_empty()
        });
        ended
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::{id::Kind, wire};

    const SECOND: Duration = Duration::from_secs(1);

    fn value(period: Duration) -> Bytes {
        add(wire::encode(&("web", 80)).unwrap().into(), period)
    }

    #[test]
    fn a_period_is_bounded_and_leaves_the_value_readable() {
        for period in [Duration::ZERO, SECOND, LONGEST, Duration::MAX] {
            assert_eq!(of(&value(period)), period.min(LONGEST));
            assert_eq!(wire::decode::<(&str, u16)>(&value(period)).unwrap(), ("web", 80));
        }
        assert_eq!(of(TAG), Duration::ZERO);
    }

    #[test]
    fn only_the_owner_renews_a_period() {
        let owner = ServerId(Uuid::from_u128(1));
        let [plain, renewed, old] =
            [1, 2, 3].map(|n| DocId { kind: Kind::new("port"), uuid: Uuid::from_u128(n) });
        let (mut lingering, graced) = (Lingering::default(), value(10 * SECOND));
        assert!(!lingering.begin(Duration::ZERO, owner, plain, &value(Duration::ZERO)));
        for now in [Duration::ZERO, 5 * SECOND] {
            lingering.confirm(owner, renewed);
            assert!(lingering.begin(now, owner, renewed, &graced));
            assert!(lingering.begin(now, owner, old, &graced));
        }
        assert!(lingering.take_ended(9 * SECOND, |_| false).is_empty());
        assert_eq!(lingering.take_ended(10 * SECOND, |_| false), [(old, owner)]);
        assert_eq!(lingering.take_ended(10 * SECOND, |_| true), [(renewed, owner)]);
        assert!(lingering.0.is_empty());
    }
}
