//! Limits failed sign-ins, without letting anybody keep others out.
//!
//! An attempt counts as a failure in each bucket of this table until it succeeds. If one of them is
//! full, the attempt is rejected. A full bucket drains within an hour.
//!
//! | An attempt from | counts for | Capacity |
//! |---|---|---|
//! | a browser that has signed in as this user before | this browser | 20 |
//! | any other client | the name, from this network | 10 |
//! | | the network, with any name | 100 |
//! | | the name, from all networks | 100 |
//!
//! An attacker fills buckets that others share. So this is what an attacker can do:
//!
//! - **From one network:** guess 10 passwords of a user an hour. That fills a tenth of the name's
//!   bucket, so the user can sign in from anywhere else.
//! - **With many names:** keep the other new clients of this network out.
//! - **From ten networks or more:** keep new clients of a user out while the attack lasts. Without
//!   this limit, a botnet could guess as fast as servers hash.
//!
//! None of this affects browsers that the user has signed in with before, nor links, keys and API
//! tokens, which nobody can guess. Each server counts alone.

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
    net::IpAddr,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a full bucket takes to drain.
const WINDOW: Duration = Duration::from_secs(60 * 60);
/// How many failures fill the bucket of a browser that the user has signed in with before.
const BROWSER_FAILURES: u32 = 20;
/// How many failures fill the bucket of a name and a network.
const GUESSES: u32 = 10;
/// How many failures fill a network's bucket. An office may share one address.
const NETWORK_FAILURES: u32 = 100;
/// How many failures fill a name's bucket. One network can contribute [`GUESSES`] of them.
const NAME_FAILURES: u32 = 100;
/// Maximum number of buckets. Beyond it, the emptier half is dropped.
const MAX_BUCKETS: usize = 100_000;
/// Minimum time between two warnings about rejected attempts.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// An attempt to sign in with something that can be guessed.
#[derive(Clone, Copy)]
pub struct Attempt<'a> {
    /// The stored name of the user; if there is no such user, the name as typed.
    pub name: &'a str,
    /// The client's address.
    pub address: Option<IpAddr>,
    /// The cookie that marks a browser in which this user has signed in before. The caller has
    /// checked that it is genuine and names this user.
    pub browser: Option<&'a str>,
}

#[derive(Hash)]
enum Bucket<'a> {
    Browser(&'a str),
    Guesses(&'a str, Option<IpAddr>),
    Network(Option<IpAddr>),
    Name(&'a str),
}

/// The failed sign-ins of this server, in bounded memory.
#[derive(Debug, Default)]
pub struct Limiter {
    /// Turns buckets into keys. So memory contains no names as typed, which may be passwords, and
    /// nobody can choose names that share a key.
    hasher: RandomState,
    /// When each bucket will be empty.
    empty_at: Mutex<HashMap<u64, Instant>>,
    /// When a rejection was last logged.
    warned: Mutex<Option<Instant>>,
}

impl Limiter {
    /// Counts an attempt as a failure. Call this before checking the password, because otherwise
    /// parallel attempts would get around the limit. If it succeeds, call [`Self::forgive`].
    ///
    /// # Errors
    /// The client must wait for this long. The attempt was not counted.
    pub fn admit(&self, attempt: &Attempt<'_>, now: Instant) -> Result<(), Duration> {
        let buckets = self.buckets(attempt);
        let mut empty_at = self.empty_at.lock();
        let wait = |(key, share): &(u64, Duration)| {
            let level = empty_at.get(key)?.saturating_duration_since(now);
            (level + *share).checked_sub(WINDOW).filter(|wait| !wait.is_zero())
        };
        if let Some(wait) = buckets.iter().filter_map(wait).max() {
            let mut warned = self.warned.lock();
            if warned.is_none_or(|last| now >= last + WARNING_INTERVAL) {
                *warned = Some(now);
                tracing::warn!(address = ?attempt.address, "sign-in rejected: too many have failed");
            }
            return Err(wait);
        }
        for (key, share) in buckets {
            let end = empty_at.entry(key).or_insert(now);
            *end = (*end).max(now) + share;
        }
        if empty_at.len() > MAX_BUCKETS {
            let mut ends: Vec<_> = empty_at.values().copied().collect();
            let middle = ends.len() / 2;
            let median = *ends.select_nth_unstable(middle).1;
            empty_at.retain(|_, end| *end > median);
        }
        Ok(())
    }

    /// Takes back the failure that [`Self::admit`] counted, because the password was right, or
    /// because the server was too busy to check it.
    pub fn forgive(&self, attempt: &Attempt<'_>) {
        let buckets = self.buckets(attempt);
        let mut empty_at = self.empty_at.lock();
        for (key, share) in buckets {
            if let Some(end) = empty_at.get_mut(&key) {
                *end = end.checked_sub(share).unwrap_or(*end);
            }
        }
    }

    /// Returns the buckets that an attempt counts for, each with the time in which one failure
    /// drains.
    fn buckets(&self, attempt: &Attempt<'_>) -> Vec<(u64, Duration)> {
        let Attempt { name, address, browser } = *attempt;
        let network = address.map(network);
        let buckets = match browser {
            Some(cookie) => vec![(Bucket::Browser(cookie), BROWSER_FAILURES)],
            None => vec![
                (Bucket::Guesses(name, network), GUESSES),
                (Bucket::Network(network), NETWORK_FAILURES),
                (Bucket::Name(name), NAME_FAILURES),
            ],
        };
        let buckets = buckets.into_iter();
        buckets.map(|(bucket, full)| (self.hasher.hash_one(bucket), WINDOW / full)).collect()
    }
}

/// Returns the network that an address belongs to: for IPv6 the /48, the largest one that providers
/// give to a single customer.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6((address.to_bits() >> 80 << 80).into()),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempt<'a>(name: &'a str, address: &str) -> Attempt<'a> {
        Attempt { name, address: Some(address.parse().unwrap()), browser: None }
    }

    fn known<'a>(name: &'a str, browser: &'a str) -> Attempt<'a> {
        Attempt { browser: Some(browser), ..attempt(name, "192.0.2.1") }
    }

    #[test]
    fn a_name_is_blocked_in_a_network_until_a_failure_expires() {
        let (limiter, now) = (Limiter::default(), Instant::now());
        let anna = attempt("anna", "192.0.2.1");
        for number in 0..GUESSES {
            assert_eq!(limiter.admit(&anna, now), Ok(()), "{number}");
        }
        let wait = limiter.admit(&anna, now).unwrap_err();
        assert_eq!(wait, WINDOW / GUESSES);
        assert_eq!(limiter.admit(&attempt("bert", "192.0.2.1"), now), Ok(()), "another name");
        assert_eq!(limiter.admit(&attempt("anna", "192.0.2.2"), now), Ok(()), "another network");
        assert_eq!(limiter.admit(&anna, now + wait), Ok(()), "later");
        assert!(limiter.admit(&anna, now + wait).is_err());
    }

    #[test]
    fn successful_and_unchecked_attempts_do_not_count() {
        let (limiter, now) = (Limiter::default(), Instant::now());
        for anna in [attempt("anna", "192.0.2.1"), known("anna", "cookie")] {
            for number in 0..1_000 {
                assert_eq!(limiter.admit(&anna, now), Ok(()), "{number}");
                limiter.forgive(&anna);
            }
        }
    }

    #[test]
    fn an_attacker_cannot_keep_a_user_out() {
        let (limiter, start) = (Limiter::default(), Instant::now());
        let mut guesses = 0;
        for half_seconds in 0..2 * 24 * 3_600 {
            let now = start + Duration::from_millis(500) * half_seconds;
            guesses += u32::from(limiter.admit(&attempt("admin", "192.0.2.66"), now).is_ok());
            if half_seconds % 7_200 == 0 {
                for admin in [known("admin", "cookie"), attempt("admin", "198.51.100.1")] {
                    assert_eq!(limiter.admit(&admin, now), Ok(()), "{half_seconds}");
                    limiter.forgive(&admin);
                }
            }
        }
        assert!(guesses <= 25 * GUESSES, "{guesses}");
    }

    #[test]
    fn a_botnet_can_only_keep_new_clients_out() {
        let (limiter, start) = (Limiter::default(), Instant::now());
        let mut guesses = 0;
        for second in 0..3_600_u32 {
            let now = start + Duration::from_secs(second.into());
            let address = format!("10.0.{}.{}", second / 256, second % 256);
            guesses += u32::from(limiter.admit(&attempt("admin", &address), now).is_ok());
            assert_eq!(limiter.admit(&known("admin", "cookie"), now), Ok(()), "{second}");
            limiter.forgive(&known("admin", "cookie"));
        }
        assert!(guesses <= 2 * NAME_FAILURES, "{guesses}");
    }

    #[test]
    fn a_network_that_tries_many_names_is_blocked() {
        let (limiter, now) = (Limiter::default(), Instant::now());
        for number in 0..NETWORK_FAILURES {
            // One customer has all of these addresses.
            let address = format!("2001:db8:1:{number:x}::1");
            assert_eq!(limiter.admit(&attempt(&format!("user{number}"), &address), now), Ok(()));
        }
        assert!(limiter.admit(&attempt("anna", "2001:db8:1::2"), now).is_err());
        assert_eq!(limiter.admit(&attempt("anna", "2001:db8:2::2"), now), Ok(()));
        assert_eq!(limiter.admit(&known("anna", "cookie"), now), Ok(()));
    }

    #[test]
    fn browsers_of_a_user_do_not_block_each_other() {
        let (limiter, now) = (Limiter::default(), Instant::now());
        for _ in 0..BROWSER_FAILURES {
            assert_eq!(limiter.admit(&known("anna", "shared computer"), now), Ok(()));
        }
        assert!(limiter.admit(&known("anna", "shared computer"), now).is_err());
        assert_eq!(limiter.admit(&known("anna", "laptop"), now), Ok(()));
    }

    #[test]
    fn full_buckets_survive_a_flood_of_names() {
        let (limiter, now) = (Limiter::default(), Instant::now());
        let admin = attempt("admin", "192.0.2.66");
        while limiter.admit(&admin, now).is_ok() {}
        for number in 0..u32::try_from(MAX_BUCKETS).unwrap() {
            let address = IpAddr::V4(number.into());
            let attempt =
                Attempt { name: &number.to_string(), address: Some(address), browser: None };
            limiter.admit(&attempt, now + Duration::from_micros(number.into())).unwrap();
        }
        assert!(limiter.empty_at.lock().len() <= MAX_BUCKETS);
        assert!(limiter.admit(&admin, now).is_err());
    }
}
