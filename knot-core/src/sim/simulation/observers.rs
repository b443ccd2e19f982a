//! Observers that move between the servers, and receive documents in any order.

use std::time::Duration;

use rand::RngExt as _;

use super::{Event, Simulation};
use crate::{
    schema::Schema,
    sim::{
        Failure,
        observer::{Differences, Observer},
    },
};

/// The longest time between two deliveries to an observer.
const MAX_PAUSE: Duration = Duration::from_millis(200);

impl Simulation {
    /// Adds an observer of all types of a schema.
    pub(in crate::sim) fn add_observer(&mut self, schema: Schema) {
        let number = self.observers.len();
        self.observers.push(Observer::new(schema, number));
        self.plan(Duration::ZERO, Event::Observe(number));
    }

    /// Delivers some of the items that an observer lacks.
    pub(super) fn observe(&mut self, number: usize) -> Result<(), Failure> {
        let pause = self.up_to(MAX_PAUSE);
        self.plan(pause, Event::Observe(number));
        let differences = self.differences(number);
        let (rng, Some(observer)) = (&mut self.rng, self.observers.get_mut(number)) else {
            return Ok(());
        };
        let is_current = differences.as_ref().is_some_and(|one| one.awaited.is_empty());
        observer.member += usize::from(!is_current || rng.random_ratio(1, 8));
        let mut news = differences.unwrap_or_default().news;
        news.retain(|_| rng.random_ratio(2, 3));
        if news.is_empty() {
            return Ok(());
        }
        observer.check_patches(&news)?;
        observer.show(news, &[]);
        self.check_observer(number)
    }

    /// Lets each observer catch up with servers that are equal. It is ahead of them only if edits were lost.
    pub(super) fn settle_observers(&mut self) -> Result<(), Failure> {
        for number in 0..self.observers.len() {
            let awaited = self.differences(number).unwrap_or_default().awaited;
            if !awaited.is_empty() && !self.had_restore {
                return Err(Failure::new(format!(
                    "observer {number} waits for ever for {awaited:?}"
                )));
            }
            self.observers.get(number).inspect(|observer| observer.show(Vec::new(), &awaited));
            let news = self.differences(number).unwrap_or_default().news;
            self.observers.get(number).inspect(|observer| observer.show(news, &[]));
            self.check_observer(number)?;
        }
        Ok(())
    }

    fn differences(&mut self, number: usize) -> Option<Differences> {
        let observer = self.observers.get(number)?;
        let at = observer.member.checked_rem(self.servers.len())?;
        let server = self.servers.get_mut(at)?;
        observer.compare(server.watcher.as_ref()?.replica(), server.core.as_mut()?)
    }

    fn check_observer(&self, number: usize) -> Result<(), Failure> {
        let checked = self.observers.get(number).map_or(Ok(()), |one| (self.always)(one.replica()));
        checked.map_err(|message| Failure::new(format!("on observer {number}, {message}")))
    }
}
