//! Progress of an image download: condenses the engine's many messages into a few lines for users.

use std::{collections::BTreeMap, time::Duration};

use bollard::models::CreateImageInfo;
use tokio::time::Instant;

use super::engine::Flavour;

/// Minimum time between two lines about layers.
const MIN_LINE_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of layers to count. Further layers are ignored.
const MAX_LAYERS: usize = 256;
/// Maximum length of an engine's message that is passed on.
const MAX_MESSAGE_LEN: usize = 200;

/// The progress of one download.
pub(super) struct Pull {
    flavour: Flavour,
    layers: BTreeMap<String, Layer>,
    last_line_at: Option<Instant>,
    /// The last line about layers.
    last_line: String,
}

#[derive(Default)]
struct Layer {
    arrival: Arrival,
    done: bool,
    current: u64,
    total: u64,
}

/// Whether the data of a layer is on the machine.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Arrival {
    #[default]
    Awaited,
    /// The engine had it before.
    Present,
    Downloaded,
}

impl Pull {
    /// Creates the progress of a download that has not started.
    pub(super) fn new(flavour: Flavour) -> Self {
        Self { flavour, layers: BTreeMap::new(), last_line_at: None, last_line: String::new() }
    }

    /// Handles the engine's next message. Returns a line if there is something new to report.
    pub(super) fn step(&mut self, step: CreateImageInfo, now: Instant) -> Option<String> {
        let status = step.status?;
        let Some(id) = step.id.filter(|_| is_layer_status(&status)) else {
            // Each of these messages occurs once, such as the image's digest.
            return Some(status.trim().chars().take(MAX_MESSAGE_LEN).collect());
        };
        if !self.layers.contains_key(&id) && self.layers.len() >= MAX_LAYERS {
            return None;
        }
        let layer = self.layers.entry(id).or_default();
        match status.as_str() {
            "Already exists" => layer.arrival = Arrival::Present,
            "Download complete" | "Extracting" | "Pull complete" => {
                layer.arrival = Arrival::Downloaded;
            }
            _ => {}
        }
        let finished = status == "Already exists" || status == final_status(self.flavour);
        let newly_done = finished && !layer.done;
        layer.done |= finished;
        if matches!(status.as_str(), "Downloading" | "Download complete")
            && let Some(detail) = step.progress_detail
        {
            let bytes = |count: Option<i64>| count.and_then(|count| u64::try_from(count).ok());
            layer.current = bytes(detail.current).unwrap_or(layer.current);
            layer.total = bytes(detail.total).unwrap_or(layer.total);
        }
        if status == "Download complete" || finished {
            layer.current = layer.total;
        }
        let complete = newly_done && self.layers.values().all(|layer| layer.done);
        if !complete
            && self.last_line_at.is_some_and(|last_line_at| now < last_line_at + MIN_LINE_INTERVAL)
        {
            return None;
        }
        self.last_line_at = Some(now);
        self.last_line = self.line();
        Some(self.last_line.clone())
    }

    /// Returns whether the engine needs nothing more from the registry, and works on what it has
    /// downloaded. That can take long without any message.
    pub(super) fn is_unpacking(&self) -> bool {
        let any = |arrival| self.layers.values().any(|layer| layer.arrival == arrival);
        any(Arrival::Downloaded) && !any(Arrival::Awaited)
    }

    /// Handles the end of a successful download. Returns a line if none has reported that all
    /// layers are there.
    pub(super) fn end(mut self) -> Option<String> {
        for layer in self.layers.values_mut() {
            layer.done = true;
            layer.current = layer.total;
        }
        let line = self.line();
        (!self.layers.is_empty() && line != self.last_line).then_some(line)
    }

    fn line(&self) -> String {
        let done = self.layers.values().filter(|layer| layer.done).count();
        let current: u64 = self.layers.values().map(|layer| layer.current).sum();
        let total: u64 = self.layers.values().map(|layer| layer.total).sum();
        let megabytes = |bytes: u64| bytes.div_ceil(1_000_000);
        let mut line = format!("{done} of {} layers", self.layers.len());
        if total > 0 {
            line.push_str(&format!(", {} of {} MB", megabytes(current), megabytes(total)));
        }
        line
    }
}

/// Returns the engine's last status of a layer. Podman counts the image's settings as another
/// layer, and version 4.3 reports no bytes.
fn final_status(flavour: Flavour) -> &'static str {
    match flavour {
        Flavour::Docker => "Pull complete",
        Flavour::Podman => "Download complete",
    }
}

/// Returns whether a status is about a layer. With any other status, the id is an image's tag.
fn is_layer_status(status: &str) -> bool {
    matches!(
        status,
        "Pulling fs layer"
            | "Waiting"
            | "Downloading"
            | "Verifying Checksum"
            | "Download complete"
            | "Extracting"
            | "Pull complete"
            | "Already exists"
    )
}

#[cfg(test)]
mod tests {
    use bollard::models::ProgressDetail;

    use super::*;

    fn message(id: &str, status: &str, detail: Option<(i64, i64)>) -> CreateImageInfo {
        CreateImageInfo {
            id: Some(id.to_owned()),
            status: Some(status.to_owned()),
            progress_detail: detail.map(|(current, total)| ProgressDetail {
                current: Some(current),
                total: Some(total),
            }),
            ..CreateImageInfo::default()
        }
    }

    #[tokio::test]
    async fn layers_and_bytes_are_reported_once_a_second() {
        let (begin, mut pull) = (Instant::now(), Pull::new(Flavour::Docker));
        let mut at = |millis, message| pull.step(message, begin + Duration::from_millis(millis));
        let line = at(0, message("latest", "Pulling from library/debian", None));
        assert_eq!(line.as_deref(), Some("Pulling from library/debian"));
        let line = at(1, message("a", "Pulling fs layer", None));
        assert_eq!(line.as_deref(), Some("0 of 1 layers"));
        assert_eq!(at(2, message("b", "Already exists", None)), None);
        assert_eq!(at(900, message("a", "Downloading", Some((1_000_000, 4_000_000)))), None);
        let line = at(1_100, message("a", "Downloading", Some((2_000_000, 4_000_000))));
        assert_eq!(line.as_deref(), Some("1 of 2 layers, 2 of 4 MB"));
        assert_eq!(at(1_200, message("a", "Extracting", Some((1, 4_000_000)))), None);
        let line = at(1_300, message("a", "Pull complete", None));
        assert_eq!(
            line.as_deref(),
            Some("2 of 2 layers, 4 of 4 MB"),
            "the end is reported at once"
        );
        assert_eq!(pull.end(), None, "and only once");
    }

    #[tokio::test]
    async fn podman_reports_a_layer_as_done_once_it_is_downloaded() {
        let (begin, mut pull) = (Instant::now(), Pull::new(Flavour::Podman));
        let mut step = |id, status| pull.step(message(id, status, None), begin);
        assert_eq!(step("a", "Pulling fs layer").as_deref(), Some("0 of 1 layers"));
        assert_eq!(step("b", "Pulling fs layer"), None);
        assert_eq!(step("a", "Download complete"), None);
        assert_eq!(step("b", "Download complete").as_deref(), Some("2 of 2 layers"));
    }

    #[tokio::test]
    async fn the_engine_unpacks_once_all_new_layers_have_arrived() {
        let mut pull = Pull::new(Flavour::Docker);
        for (id, status, expected) in [
            ("a", "Already exists", false),
            ("b", "Pulling fs layer", false),
            ("c", "Waiting", false),
            ("b", "Download complete", false),
            ("c", "Extracting", true),
        ] {
            pull.step(message(id, status, None), Instant::now());
            assert_eq!(pull.is_unpacking(), expected, "{id} {status}");
        }
    }

    #[tokio::test]
    async fn the_end_is_reported_even_if_the_engine_does_not() {
        let (begin, mut pull) = (Instant::now(), Pull::new(Flavour::Docker));
        assert!(pull.step(message("a", "Pulling fs layer", None), begin).is_some());
        let done = message("a", "Download complete", Some((4_000_000, 4_000_000)));
        assert_eq!(pull.step(done, begin), None);
        assert_eq!(pull.end().as_deref(), Some("1 of 1 layers, 4 of 4 MB"));
        assert_eq!(Pull::new(Flavour::Docker).end(), None);
    }
}
