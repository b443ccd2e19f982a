//! Decides under which number the space offers each port of a service with its own address.
//!
//! A number keeps its destination, so that it never leads to another database while one restarts. The home learns
//! which service has got each undeclared port, and announces that to later agents.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

/// The first spare number. Linux chooses lower ones for programs that ask for any port.
const FIRST_SPARE: u16 = 61_000;

/// The name of a service, and a port's number inside it. The name is empty for the space.
pub(crate) type Destination = (String, u16);

/// The destination of each number that has one.
#[derive(Clone)]
pub(crate) struct PortNumbers {
    all: BTreeMap<u16, Destination>,
    /// The service that was the first to listen on each port that the home has not assigned.
    pub(crate) claimed: BTreeMap<u16, String>,
}

impl PortNumbers {
    /// Begins with the home's decisions. An entry of `routes` overrides one of `owners`.
    pub(crate) fn new(owners: BTreeMap<u16, String>, routes: BTreeMap<u16, Destination>) -> Self {
        let own = owners.into_iter().map(|(port, service)| (port, (service, port)));
        Self { all: own.chain(routes).collect(), claimed: BTreeMap::new() }
    }

    pub(crate) fn destination(&self, number: u16) -> Option<Destination> {
        self.all.get(&number).cloned()
    }

    /// Returns the number of a port that listens: its own, else one from the home, else a spare one. Programs at the
    /// address of the space hold the `taken` numbers.
    pub(crate) fn assign(&mut self, port: &Destination, taken: &BTreeSet<u16>) -> Option<u16> {
        if let Entry::Vacant(free) = self.all.entry(port.1) {
            free.insert(port.clone());
            self.claimed.insert(port.1, port.0.clone());
        }
        let known = self.all.iter().filter(|(number, to)| *to == port && !taken.contains(*number));
        if let Some(number) = known.map(|(number, _)| *number).min_by_key(|one| *one != port.1) {
            return Some(number);
        }
        let first = spare(port);
        let mut spares = (first..=u16::MAX).chain(FIRST_SPARE..first);
        let number = spares.find(|one| !self.all.contains_key(one) && !taken.contains(one))?;
        self.all.insert(number, port.clone());
        Some(number)
    }

    /// Lets an unused number lead to the port whose spare number it is. An earlier start may have given it out.
    pub(crate) fn recall(&mut self, number: u16, port: &Destination) {
        if spare(port) == number {
            self.all.entry(number).or_insert_with(|| port.clone());
        }
    }
}

/// Returns the preferred spare number of a port. Users keep links with it, so the formula must never change.
fn spare((service, port): &Destination) -> u16 {
    let count = u32::from(u16::MAX - FIRST_SPARE) + 1;
    let bytes = service.bytes().chain(port.to_be_bytes());
    let offset = bytes.fold(0_u32, |sum, byte| (sum * 257 + u32::from(byte)) % count);
    FIRST_SPARE + u16::try_from(offset).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(service: &str, number: u16) -> Destination {
        (service.to_owned(), number)
    }

    fn numbers() -> PortNumbers {
        let owners = [(80, "adminer"), (6379, "")].map(|(port, name)| (port, name.to_owned()));
        PortNumbers::new(owners.into(), [(8082, port("docs", 80))].into())
    }

    #[test]
    fn each_port_that_listens_gets_a_number_that_leads_to_it() {
        let mut all = numbers();
        for (one, expected) in [
            (port("docs", 80), 8082),
            (port("adminer", 80), 80),
            (port("cache", 6379), 61207),
            (port("queue", 6379), 65360),
            (port("web", 3000), 3000),
        ] {
            assert_eq!(all.assign(&one, &BTreeSet::new()), Some(expected));
            assert_eq!(all.destination(expected), Some(one));
        }
    }

    #[test]
    fn an_undeclared_port_keeps_its_service_if_a_later_start_sees_another_one_first() {
        let (web, docs, none) = (port("web", 3000), port("docs", 3000), BTreeSet::new());
        let mut first = numbers();
        let given = [&web, &docs].map(|one| first.assign(one, &none));
        assert_eq!(given, [Some(3000), Some(spare(&docs))]);
        let mut second = PortNumbers::new(first.claimed, BTreeMap::new());
        assert_eq!([&docs, &web].map(|one| second.assign(one, &none)), [given[1], given[0]]);
    }

    #[test]
    fn a_program_of_the_space_hides_no_service() {
        let (mut all, docs) = (numbers(), port("docs", 80));
        let first = all.assign(&docs, &[8082].into()).unwrap();
        let second = all.assign(&docs, &[8082, first].into()).unwrap();
        assert_eq!([first, second], [spare(&docs), spare(&docs) + 1]);
        assert_eq!(all.assign(&docs, &BTreeSet::new()), Some(8082));
        assert_eq!(all.destination(first), Some(docs));
    }

    #[test]
    fn a_spare_number_of_an_earlier_start_leads_only_to_its_port() {
        let (mut all, web) = (numbers(), port("web", 3000));
        all.recall(spare(&web), &port("docs", 3000));
        assert_eq!(all.destination(spare(&web)), None);
        all.recall(spare(&web), &web);
        assert_eq!(all.destination(spare(&web)), Some(web));
    }
}
