//! The queue between a server and its stderr. If nobody reads that, lines are dropped, and the server continues.

use std::{
    io::{self, Write},
    mem, panic,
    sync::LazyLock,
    thread,
    time::Duration,
};

use parking_lot::{Condvar, Mutex};

use crate::stalls::{Call, Calls, PATIENCE};

/// Maximum size of the lines that wait, in bytes.
const CAPACITY: usize = 4 << 20;
/// How long an exit or a panic waits for the reader.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) static QUEUE: LazyLock<Queue> = LazyLock::new(Queue::default);

#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    filled: Condvar,
    written: Condvar,
    calls: Calls,
}

#[derive(Default)]
struct State {
    lines: Vec<u8>,
    dropped: u64,
    is_writing: bool,
}

/// Returns the write to stderr that is running.
pub fn log_call() -> Option<Call> {
    QUEUE.calls.current()
}

/// Starts the thread that empties the queue. Returns whether it runs.
pub(super) fn start() -> bool {
    let work = || {
        loop {
            let dropped = QUEUE.write_to(&mut io::stderr());
            if dropped > 0 {
                tracing::warn!(
                    dropped,
                    "lines of this log were dropped: stderr was not read in time"
                );
            }
        }
    };
    if thread::Builder::new().name("knot-log".to_owned()).spawn::<_, ()>(work).is_err() {
        return false;
    }
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |panic| match QUEUE.wait_until_written() {
        true => print(panic),
        false => QUEUE.push(format!("{panic}\n").as_bytes()),
    }));
    true
}

impl Queue {
    fn push(&self, line: &[u8]) {
        let mut state = self.state.lock();
        if state.lines.len() + line.len() > CAPACITY {
            state.dropped += 1;
        } else {
            state.lines.extend_from_slice(line);
            self.filled.notify_one();
        }
    }

    /// Waits for lines, and writes them. Returns how many were dropped after them.
    fn write_to(&self, output: &mut impl Write) -> u64 {
        let mut state = self.state.lock();
        self.filled.wait_while(&mut state, |state| state.lines.is_empty());
        let State { lines, dropped, .. } = mem::take(&mut *state);
        state.is_writing = true;
        drop(state);
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            self.calls.run(PATIENCE, || output.write_all(line)).ok();
        }
        self.state.lock().is_writing = false;
        self.written.notify_all();
        dropped
    }

    /// Waits a short time for all lines to be written. Returns whether they are.
    pub(super) fn wait_until_written(&self) -> bool {
        let is_busy = |state: &mut State| state.is_writing || !state.lines.is_empty();
        !self.written.wait_while_for(&mut self.state.lock(), is_busy, FLUSH_TIMEOUT).timed_out()
    }
}

/// Each write is one event, which is queued or dropped as a whole.
impl Write for &Queue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_reader_whole_lines_are_dropped_and_counted() {
        let (queue, mut output) = (Queue::default(), Vec::new());
        let line = "x".repeat(CAPACITY / 2 - 2) + "\n";
        (0..5).for_each(|_| queue.push(line.as_bytes()));
        assert_eq!(queue.write_to(&mut output), 3);
        queue.push(b"later\n");
        assert_eq!(queue.write_to(&mut output), 0);
        assert!(output == format!("{line}{line}later\n").into_bytes());
        assert!(queue.wait_until_written());
    }
}
