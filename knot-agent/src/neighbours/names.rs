//! The agent's changes to the host names of services, for the `/etc/hosts` of the space and of each neighbour.
//!
//! The home writes a restarted service's address before it announces the new run, and the agent may learn of the end of
//! the old run at any time. So an end spares the names of a newer announced run, and each newer run writes its names again.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use tokio::{sync::watch, task::spawn_blocking};

use super::Neighbour;
use crate::hosts::{self, NOWHERE};

#[derive(Default)]
struct Table {
    /// The runs in the last announcement.
    runs: Vec<Neighbour>,
    /// The names of failed services in that announcement.
    withdrawn: BTreeSet<String>,
    /// The number of the last change.
    version: u64,
    /// The last change of each name: its number, and the address.
    changes: BTreeMap<String, (u64, IpAddr)>,
}

impl Table {
    fn set(&mut self, names: Vec<String>, address: IpAddr) {
        self.version += 1;
        for name in names {
            self.changes.insert(name, (self.version, address));
        }
    }
}

/// The changes of one space. They outlast its announcements.
#[derive(Clone)]
pub(super) struct Names(watch::Sender<Table>);

impl Names {
    pub(super) fn new() -> Self {
        Self(watch::channel(Table::default()).0)
    }

    /// Records an announcement, and forgets the ends that its new runs have outdated.
    pub(super) fn announce(&self, runs: Vec<Neighbour>, withdrawn: BTreeSet<String>) {
        self.0.send_modify(|table| {
            let new = Vec::from_iter(runs.iter().filter(|run| !table.runs.contains(run)));
            table.changes.retain(|name, _| new.iter().all(|run| !run.names.contains(name)));
            (table.runs, table.withdrawn) = (runs, withdrawn);
        });
    }

    /// Returns whether the last announcement has a run.
    pub(super) fn is_announced(&self, run: &Neighbour) -> bool {
        self.0.borrow().runs.contains(run)
    }

    /// Gives the names of a run its address, unless a later announcement lacks the run.
    pub(super) fn restore(&self, run: &Neighbour) {
        self.0.send_modify(|table| {
            if table.runs.contains(run) {
                let mut names = run.names.clone();
                names.retain(|name| !table.withdrawn.contains(name));
                table.set(names, run.address);
            }
        });
    }

    /// Makes the names of an ended run reach nothing, except those of another run.
    pub(super) fn withdraw(&self, run: &Neighbour) {
        self.0.send_modify(|table| {
            let mut names = run.names.clone();
            names.retain(|name| {
                table.runs.iter().all(|other| other == run || !other.names.contains(name))
            });
            table.set(names, NOWHERE);
        });
    }

    /// Returns the changes for one more file.
    pub(super) fn changes(&self) -> Changes {
        let table = self.0.subscribe();
        let began = table.borrow().version;
        Changes { table, began, taken: 0 }
    }
}

/// The changes that one file lacks. A paused service delays no other, and misses nothing.
pub(super) struct Changes {
    table: watch::Receiver<Table>,
    /// Up to this change, only withdrawals count. The home has written the addresses, but may have missed an end.
    began: u64,
    /// The number of the last change that the file has got.
    taken: u64,
}

impl Changes {
    /// Waits for changes, and returns them as words for [`hosts::apply`]. Cancelling it loses nothing.
    pub(super) async fn wait(&mut self) -> Option<Vec<String>> {
        loop {
            let words = self.take();
            if !words.is_empty() {
                return Some(words);
            }
            self.table.changed().await.ok()?;
        }
    }

    fn take(&mut self) -> Vec<String> {
        let (table, mut words) = (self.table.borrow_and_update(), Vec::new());
        for (name, &(version, address)) in &table.changes {
            if address == NOWHERE && version > self.taken {
                words.push(name.clone());
            } else if version > self.taken.max(self.began) {
                words.push(format!("{name}:{address}"));
            }
        }
        self.taken = table.version;
        words
    }

    /// Applies all changes to the file of this container. If the agent is not root, only the home can change that.
    pub(super) async fn apply_here(mut self) {
        while let Some(words) = self.wait().await {
            spawn_blocking(move || hosts::apply(&words.join(" "))).await.ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a run of `db`, whose address `pool` shares. Every run has the same address.
    fn run(attendant: u16) -> Neighbour {
        let (names, address) = (vec!["db".to_owned(), "pool".to_owned()], [10, 0, 0, 2].into());
        Neighbour { name: "db".to_owned(), address, names, attendant: Some(attendant) }
    }

    #[test]
    fn a_restarted_service_keeps_its_names_whenever_the_old_run_ends() {
        for end in 0..3 {
            let (names, mut file) = (Names::new(), BTreeMap::new());
            names.announce(vec![run(1)], BTreeSet::new());
            let mut changes = names.changes();
            let mut steps = vec!["announce", "connect"];
            steps.insert(end, "end");
            for step in steps {
                match step {
                    "announce" => names.announce(vec![run(2)], BTreeSet::new()),
                    "connect" => names.restore(&run(2)),
                    _ => names.withdraw(&run(1)),
                }
                for word in changes.take() {
                    file.insert(word.split(':').next().unwrap().to_owned(), word);
                }
            }
            assert_eq!(Vec::from_iter(file.into_values()), ["db:10.0.0.2", "pool:10.0.0.2"]);
        }
    }

    #[test]
    fn each_end_withdraws_the_names_again_and_an_outdated_run_restores_none() {
        let names = Names::new();
        let mut changes = names.changes();
        for attendant in [1, 2] {
            names.announce(vec![run(attendant)], BTreeSet::new());
            names.withdraw(&run(attendant));
            assert_eq!(changes.take(), ["db", "pool"]);
        }
        names.restore(&run(1));
        assert!(changes.take().is_empty());
    }

    #[test]
    fn a_failed_service_at_the_same_address_stays_withdrawn() {
        let names = Names::new();
        let mut changes = names.changes();
        names.announce(vec![run(2)], ["pool".to_owned()].into());
        names.restore(&run(2));
        assert_eq!(changes.take(), ["db:10.0.0.2"]);
    }

    #[test]
    fn a_new_attendant_learns_only_of_the_ends_that_still_hold() {
        let names = Names::new();
        names.announce(vec![run(1)], BTreeSet::new());
        names.withdraw(&run(1));
        assert_eq!(names.changes().take(), ["db", "pool"]);
        names.announce(vec![run(2)], BTreeSet::new());
        assert!(names.changes().take().is_empty());
        names.restore(&run(2));
        assert!(names.changes().take().is_empty());
    }
}
