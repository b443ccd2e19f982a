//! Turns events into lines for the home, within limits: a space must not fill the disk of its host.

use std::collections::HashSet;

use knot_protocol::agent::gate_events::{Event, PREFIX, Report};

/// Maximum number of reports in each group.
const MAX_REPORTS: usize = 500;
/// Maximum length of a string in a report, in bytes.
const MAX_TEXT: usize = 300;

/// The events so far. Each group has its own limit, so that refusals cannot hide a connection.
#[derive(Default)]
pub(crate) struct Events {
    seen: HashSet<Event>,
    connections: usize,
    refusals: usize,
    lines: u64,
}

impl Events {
    /// Returns the line for an event, unless it repeats an earlier one or exceeds the limit.
    pub(crate) fn line(&mut self, mut event: Event) -> Option<String> {
        let (count, to) = match &mut event {
            Event::Connected(to) => (&mut self.connections, to),
            Event::Refused(to) => (&mut self.refusals, to),
            _ => return None,
        };
        to.truncate(to.floor_char_boundary(MAX_TEXT));
        if *count > MAX_REPORTS || !self.seen.insert(event.clone()) {
            return None;
        }
        *count += 1;
        let event = if *count > MAX_REPORTS { Event::Omitted } else { event };
        let json = serde_json::to_string(&Report::now(self.lines, event)).ok()?;
        self.lines += 1;
        Some(format!("{PREFIX}{json}\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_refusals_are_bounded_and_hide_no_connection() {
        let mut events = Events::default();
        let refusals = (0..2 * MAX_REPORTS).map(|n| Event::Refused(format!("{n}.example:443")));
        let lines: Vec<_> = refusals.filter_map(|event| events.line(event)).collect();
        assert_eq!(lines.len(), MAX_REPORTS + 1);
        assert!(lines.last().unwrap().contains("omitted"));
        let connected = Event::Connected("two\nlines".to_owned());
        assert_eq!(events.line(connected.clone()).unwrap().lines().count(), 1);
        assert_eq!(events.line(connected), None);
    }
}
