//! `knot space logs`: prints a log, and continues through another server if its own one fails.

use std::io::{self, IsTerminal as _};

use knot_api::routes::{self, Target};
use reqwest::Response;
use serde_json::json;

use super::access;
use super::client::Client;
use super::colours_only::ColoursOnly;
use super::context::Context;
use super::failure::Failure;
use super::output::{OutputFormat, print, print_bytes};

/// Number of printed bytes to keep, to find the same place in the log after a reconnect.
const TAIL_LEN: usize = 4 * 1024;

/// Maximum number of connections in a row that bring nothing new.
const MAX_RECONNECTS: usize = 3;

/// Returns the route for the log of a space, or of one of its services.
pub(crate) fn target(space: &str, service: Option<&str>) -> Target {
    match service {
        Some(service) => routes::GET_SERVICE_LOGS.at([space, service]),
        None => routes::GET_LOGS.at([space]),
    }
}

/// Prints a log as it arrives. With `--json`, prints one JSON object at the end, unless the log is
/// followed. A terminal gets only text and colours; a file or pipe gets the bytes unchanged.
pub(crate) async fn run(
    context: &Context,
    name: &str,
    service: Option<&str>,
    query: &[(&str, &str)],
) -> Result<(), Failure> {
    let (client, target) = (context.client()?, target(name, service));
    let stream = client.stream(&target, query).await?;
    let generation = stream.headers().get("knot-generation");
    let generation =
        generation.and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned();
    // The space may start again before a later request.
    let mut query: Vec<_> = query.iter().copied().filter(|pair| pair.0 != "generation").collect();
    query.push(("generation", &generation));
    let follows = query.contains(&("follow", "true"));
    let as_json = context.output == OutputFormat::Json && !follows;
    let mut log = Vec::new();
    let mut filter = io::stdout().is_terminal().then(ColoursOnly::default);
    let ended = read(&client, &target, &query, stream, |chunk| match &mut filter {
        _ if as_json => {
            log.extend_from_slice(chunk);
            Ok(())
        }
        Some(filter) => print(&filter.feed(chunk)),
        None => print_bytes(chunk),
    })
    .await;
    print(&filter.map(ColoursOnly::finish).unwrap_or_default())?;
    ended?;
    if follows {
        // If access ends, the server ends the log as if it were complete.
        access::check(&client, name, None).await?;
    }
    if as_json {
        let log = String::from_utf8_lossy(&log);
        context.output.show(&json!({ "generation": generation, "log": log }), |_| String::new())?;
    }
    Ok(())
}

/// Passes each part of a log to `write` once, even if the connection is lost in between.
async fn read(
    client: &Client,
    target: &Target,
    query: &[(&str, &str)],
    mut stream: Response,
    mut write: impl FnMut(&[u8]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (mut printed, mut skip, mut reconnects) = (Printed::default(), 0, 0);
    loop {
        match client.chunk(&mut stream).await {
            Ok(None) => return Ok(()),
            Ok(Some(mut chunk)) => {
                skip -= chunk.split_to(skip.min(chunk.len())).len();
                if !chunk.is_empty() {
                    write(&chunk)?;
                    printed.add(&chunk);
                    reconnects = 0;
                }
            }
            Err(failure) if reconnects == MAX_RECONNECTS => return Err(failure),
            Err(_) => {
                reconnects += 1;
                let once: Vec<_> =
                    query.iter().copied().filter(|pair| pair.0 != "follow").collect();
                skip = printed.find_in(&client.bytes(target, &once).await?);
                stream = client.stream(target, query).await?;
            }
        }
    }
}

/// The end of the printed text, and its offset in the log.
#[derive(Default)]
struct Printed {
    tail: Vec<u8>,
    offset: usize,
}

impl Printed {
    fn add(&mut self, chunk: &[u8]) {
        self.offset += chunk.len();
        self.tail.extend_from_slice(chunk);
        self.tail.drain(..self.tail.len().saturating_sub(TAIL_LEN));
    }

    /// Returns the length of the part of a log that was printed. The home omits the middle of a
    /// long log, so the offset may have changed. The log of a restarted service begins within the printed text.
    fn find_in(&mut self, log: &[u8]) -> usize {
        let ends_at = |end: &usize| {
            log.get(..*end).is_some_and(|log| log.ends_with(&self.tail) || self.tail.ends_with(log))
        };
        self.offset = (0..=self.offset.min(log.len())).rev().find(ends_at).unwrap_or(0);
        self.offset
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_printed_text_is_found_in_a_log_that_has_grown_or_lost_its_middle() {
        let lines =
            |range: std::ops::Range<u32>| range.map(|n| format!("{n}\n")).collect::<String>();
        let find = |printed: &str, log: &str| {
            let mut place = Printed::default();
            printed.as_bytes().chunks(1_000).for_each(|chunk| place.add(chunk));
            log[place.find_in(log.as_bytes())..].to_owned()
        };
        assert_eq!(find("", "a\n"), "a\n");
        assert_eq!(find("a\na\n", "a\na\na\n"), "a\n");
        assert_eq!(find(&lines(0..9_000), &(lines(0..9) + &lines(5_000..9_002))), "9000\n9001\n");
        assert_eq!(find("old run\nnew run\n", "new run\nmore\n"), "more\n");
        assert_eq!(find(&lines(0..9_000), "all of it is new\n"), "all of it is new\n");
    }
}
