//! Reads the masked output of a service from its engine, each line once.
//!
//! The engine removes the output with the container. So the home stores its end before it stops a space.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    time::Duration,
};

use futures_util::{StreamExt as _, future::join_all};
use knot_core::{agent::system::START_LINE, id::Id};
use knot_engine::{
    Driver, Instance,
    service_logs::{Record, ServiceLogs},
};
use knot_facts::mask::{LineMask, Mask};
use tokio::{
    io::{AsyncWrite, AsyncWriteExt as _},
    time::timeout,
};

use super::{Context, given_secrets};

/// How much of a service's output is stored when its space stops, in bytes.
const MAX_STORED: usize = 64 << 10;
/// How long reading that output may delay a stop.
const STORE_TIMEOUT: Duration = Duration::from_secs(3);
/// The first line of a log whose beginning is missing.
const OMISSION_MARK: &[u8] = b"[... earlier lines were omitted ...]\n";

/// Stores the last output of the services of an instance that is about to stop.
pub(crate) async fn store(context: &Context, driver: &dyn Driver, instance: &Instance) {
    let Some(engine) = driver.services().and_then(|services| services.log_reader()) else { return };
    let (space, generation) = (instance.labels.space, instance.labels.generation);
    let read_all = async {
        let containers = engine.containers(instance).await.ok().filter(|all| !all.is_empty())?;
        let reads = containers.into_iter().map(|(name, id)| async move {
            let mut reader = Reader::new(context, engine, instance, id);
            let mut log = reader.latest(MAX_STORED).await.ok()?;
            log.extend(reader.finish());
            Some((name, String::from_utf8_lossy(&log).into_owned()))
        });
        Some(BTreeMap::from_iter(join_all(reads).await.into_iter().flatten()))
    };
    if let Ok(Some(logs)) = timeout(STORE_TIMEOUT, read_all).await {
        context.logs.store_service_logs(space, generation, &logs);
    }
}

/// Reads the log of one container, which may run several times.
pub(crate) struct Reader<'a> {
    context: &'a Context,
    engine: &'a dyn ServiceLogs,
    instance: &'a Instance,
    /// The id of the container.
    pub(crate) id: String,
    lines: Lines,
    /// The version of the stored secrets that the mask of the lines has.
    masked: Option<u64>,
    /// The last run that has been read completely.
    read_end: Option<String>,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(
        context: &'a Context,
        engine: &'a dyn ServiceLogs,
        instance: &'a Instance,
        id: String,
    ) -> Self {
        Self {
            context,
            engine,
            instance,
            id,
            lines: Lines::default(),
            masked: None,
            read_end: None,
        }
    }

    /// Returns the masked lines that a record completes. A restart may have given the container new secrets.
    fn lines_of(&mut self, record: &Record) -> Vec<u8> {
        let version = self.context.logs.secrets_version();
        if self.masked.replace(version) != Some(version) {
            let labels = &self.instance.labels;
            self.lines.mask =
                given_secrets::mask(self.context, Id::from_uuid(labels.space), labels.generation);
        }
        self.lines.push(record)
    }

    /// Returns the last lines so far, with at most `limit` bytes. Call it first.
    pub(crate) async fn latest(&mut self, limit: usize) -> Result<Vec<u8>, knot_engine::Error> {
        let mut records = self.engine.records(self.instance, &self.id, None, false).await?;
        let mut tail = Tail::default();
        while let Some(record) = records.next().await {
            tail.push(&self.lines_of(&record?), limit);
        }
        Ok(tail.into_bytes())
    }

    /// Writes further lines, until the container ends or the engine fails. The next call continues there.
    pub(crate) async fn follow(&mut self, to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let Ok(end) = self.engine.last_end(&self.id).await else { return Ok(()) };
        if end.is_some() && end == self.read_end {
            return Ok(());
        }
        let since = self.lines.rewind();
        let opened = self.engine.records(self.instance, &self.id, since, end.is_none()).await;
        let Ok(mut records) = opened else { return Ok(()) };
        while let Some(record) = records.next().await {
            let Ok(record) = record else { return Ok(()) };
            to.write_all(&self.lines_of(&record)).await?;
            to.flush().await?;
        }
        if end.is_some() {
            self.read_end = end;
            to.write_all(&self.finish()).await?;
        }
        to.flush().await
    }

    /// Returns the lines whose ends have not arrived.
    pub(crate) fn finish(&mut self) -> Vec<u8> {
        let Lines { mask, stdout, stderr, .. } = &mut self.lines;
        [stdout.finish(mask), stderr.finish(mask)].concat()
    }
}

/// A place in a log: after `count` records of a second.
#[derive(Clone, Copy)]
struct Place {
    second: i64,
    count: usize,
}

/// Turns records into masked lines, and drops those that the engine sends again.
#[derive(Default)]
struct Lines {
    mask: Mask,
    stdout: LineMask,
    stderr: LineMask,
    /// The end of the records so far.
    end: Option<Place>,
    /// The end of the records that are still to come again.
    repeated: Option<Place>,
}

impl Lines {
    /// Returns the second from which the engine must send its records again.
    fn rewind(&mut self) -> Option<i64> {
        self.repeated = self.end;
        self.end.map(|end| end.second)
    }

    fn push(&mut self, record: &Record) -> Vec<u8> {
        let second = record.second;
        match &mut self.repeated {
            Some(repeated) if second < repeated.second => return Vec::new(),
            Some(repeated) if second == repeated.second && repeated.count > 0 => {
                repeated.count -= 1;
                return Vec::new();
            }
            _ => self.repeated = None,
        }
        match &mut self.end {
            Some(end) if second <= end.second => end.count += usize::from(second == end.second),
            _ => self.end = Some(Place { second, count: 1 }),
        }
        match record.is_stderr {
            _ if record.bytes == START_LINE.as_bytes() => Vec::new(),
            true => self.stderr.push(&self.mask, &record.bytes),
            false => self.stdout.push(&self.mask, &record.bytes),
        }
    }
}

/// The last bytes of a log.
#[derive(Default)]
struct Tail {
    bytes: VecDeque<u8>,
    is_cut: bool,
}

impl Tail {
    fn push(&mut self, more: &[u8], limit: usize) {
        self.bytes.extend(more);
        let excess = self.bytes.len().saturating_sub(limit);
        self.bytes.drain(..excess);
        self.is_cut |= excess > 0;
    }

    /// Returns the bytes. A mark replaces the rest of a line that was cut, unless there is no other line.
    fn into_bytes(self) -> Vec<u8> {
        let bytes = Vec::from(self.bytes);
        if !self.is_cut {
            return bytes;
        }
        let second_line = bytes.iter().position(|byte| *byte == b'\n').map(|end| end + 1);
        let start = second_line.filter(|start| *start < bytes.len()).unwrap_or(0);
        [OMISSION_MARK, bytes.get(start..).unwrap_or_default()].concat()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn record(second: i64, is_stderr: bool, text: &str) -> Record {
        Record { second, is_stderr, bytes: text.to_owned().into() }
    }

    #[test]
    fn a_value_is_masked_although_stderr_interrupts_it() {
        let mut lines = Lines::default();
        lines.mask.add_pieces("hunter2");
        let parts = [(false, "it is hun"), (true, START_LINE), (true, "oh\n"), (false, "ter2\n")];
        let shown = parts.map(|(is_stderr, text)| lines.push(&record(1, is_stderr, text)));
        assert_eq!(shown.concat(), b"oh\nit is ***\n");
    }

    #[test]
    fn a_long_log_loses_whole_lines_and_says_so() {
        let last = |limit| {
            let mut tail = Tail::default();
            ["one\n", "two\n", "three\n"].iter().for_each(|line| tail.push(line.as_bytes(), limit));
            String::from_utf8(tail.into_bytes()).unwrap()
        };
        assert_eq!(last(14), "one\ntwo\nthree\n");
        assert_eq!(last(8), "[... earlier lines were omitted ...]\nthree\n");
        assert_eq!(last(3), "[... earlier lines were omitted ...]\nee\n");
    }

    proptest! {
        /// The lines are equal, so only their places tell them apart.
        #[test]
        fn each_line_comes_once_however_often_the_log_is_opened(
            mut seconds in prop::collection::vec(0_i64..5, 0..30),
            breaks in prop::collection::vec(0_usize..30, 0..6),
        ) {
            seconds.sort_unstable();
            let (mut lines, mut shown) = (Lines::default(), Vec::new());
            for count in breaks.into_iter().chain([usize::MAX]) {
                let since = lines.rewind().unwrap_or(0);
                for second in seconds.iter().filter(|second| **second >= since).take(count) {
                    shown.extend(lines.push(&record(*second, false, "job\n")));
                }
            }
            prop_assert_eq!(shown, "job\n".repeat(seconds.len()).into_bytes());
        }
    }
}
