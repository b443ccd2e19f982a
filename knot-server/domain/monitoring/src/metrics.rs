//! The metrics of this process, for Prometheus.
//!
//! Every label has few values. Never use a space, user, address, path or error message as one.

mod family;

use std::sync::LazyLock;

use prometheus_client::{encoding::text, registry::Registry};

use self::family::{Counter, Gauge, Histogram};

/// The metrics of this process.
pub static METRICS: LazyLock<Metrics> = LazyLock::new(Metrics::new);

macro_rules! metrics {
    ($( #[doc = $help:literal] $name:ident: $kind:ident[$($label:ident),*]; )+) => {
        /// All metrics.
        pub struct Metrics {
            registry: Registry,
            $(
                #[doc = $help]
                pub $name: $kind<{ <[&str]>::len(&[$(stringify!($label)),*]) }>,
            )+
        }

        impl Metrics {
            fn new() -> Self {
                let mut registry = Registry::with_prefix("knot");
                $(
                    let labels = [$(stringify!($label)),*];
                    let $name = $kind::register(&mut registry, stringify!($name), $help, labels);
                )+
                Self { registry, $($name),+ }
            }
        }

        /// Returns all metrics as a Markdown table; `docs/src/metrics.md` is generated from it.
        pub fn inventory() -> String {
            let mut table = "| Metric | Type | Labels | Meaning |\n|---|---|---|---|\n".to_owned();
            $(
                let (name, suffix) = (stringify!($name), $kind::<0>::SUFFIX);
                let (kind, labels) = (stringify!($kind), stringify!($($label),*));
                table += &format!("| `knot_{name}{suffix}` | {kind} | {labels} |{} |\n", $help);
            )+
            table
        }
    };
}

metrics! {
    /// Always 1.
    build_info: Gauge[version];
    /// Whether `/readyz` returns 200.
    ready: Gauge[];
    /// Whether a readiness check passes.
    check_ok: Gauge[check];
    /// Free space on the disk of the data directory.
    disk_free_bytes: Gauge[];
    /// Used and free space on that disk.
    disk_size_bytes: Gauge[];
    /// The `free` and the `total` inodes on that disk; 0 if it has no limit.
    disk_inodes: Gauge[kind];
    /// Time until the `alarm` about the certificates of a setting, and until their `expiry`.
    certificate_left_seconds: Gauge[setting, until];
    /// Requests to the API and the pages.
    http_requests: Counter[route, code];
    /// Time until the headers of the response.
    http_request_duration_seconds: Histogram[route];
    /// Open HTTP connections, without WebSockets.
    http_connections: Gauge[];
    /// Requests that were refused because this server lacked data.
    http_behind: Counter[];
    /// Responses that were marked because they lack changes of their client.
    http_older_responses: Counter[];
    /// Requests that did not get a change in time, although its holder was reachable.
    http_slow_holders: Counter[];
    /// Commits to the database.
    store_commits: Counter[result];
    /// Duration of commits.
    store_commit_duration_seconds: Histogram[];
    /// Size of the SQLite database.
    store_bytes: Gauge[];
    /// Size of its write-ahead log.
    store_wal_bytes: Gauge[];
    /// Reads that found a damaged row.
    store_damaged_rows: Counter[];
    /// Rebuilds of the database since the server joined.
    store_rebuilds: Counter[];
    /// Edits and messages that wait for the database.
    replica_queue_length: Gauge[];
    /// Live documents.
    documents: Gauge[kind];
    /// Deleted documents.
    tombstones: Gauge[];
    /// Documents with changes that this version cannot apply.
    unapplied_documents: Gauge[];
    /// Whether there is a link to the peer.
    peer_linked: Gauge[peer];
    /// How long the peer has not confirmed an edit of this server. Sampled every 5 s.
    peer_lag_seconds: Gauge[peer];
    /// Round-trip time to the peer.
    peer_round_trip_seconds: Gauge[peer];
    /// How far the clock of the peer is ahead.
    peer_clock_difference_seconds: Gauge[peer];
    /// Bytes sent over the current link.
    peer_sent_bytes: Counter[peer];
    /// Times that updates were dropped because the peer was slow.
    peer_missed_updates: Counter[peer];
    /// Items that anti-entropy has fetched from the peer.
    sync_differences: Counter[peer];
    /// Spaces whose home is this server.
    spaces: Gauge[state, platform];
    /// Starts on this server.
    space_starts: Counter[platform, result];
    /// Duration of successful starts.
    space_start_duration_seconds: Histogram[platform];
    /// Whether an engine responds. 0 only if spaces need it.
    engine_up: Gauge[platform];
    /// Spaces that wait because their data is stale or unreadable.
    stale_spaces: Gauge[];
    /// Volumes on the engines that belong to no space or user.
    orphan_volumes: Gauge[];
    /// Agents that are connected to this server.
    agents_linked: Gauge[];
    /// Agents that depend on this server alone.
    agents_with_one_link: Gauge[];
    /// Terminals that are viewed through this server.
    terminals: Gauge[];
    /// Signed-in SSH connections.
    ssh_connections: Gauge[];
    /// Sessions that this server relays for its peers.
    relayed_streams: Gauge[];
    /// Attempts to sign in.
    sign_ins: Counter[result];
    /// Memory that this server offers to spaces.
    memory_capacity_bytes: Gauge[];
    /// Memory of its spaces that should run.
    memory_reserved_bytes: Gauge[];
    /// Memory left in the cluster if the largest `server` or `zone` fails.
    spare_memory_bytes: Gauge[without];
    /// Age of the newest `log` and `base` of cluster data.
    backup_age_seconds: Gauge[kind];
    /// The goals for `rto` and `rpo`.
    backup_goal_seconds: Gauge[figure];
    /// Spaces whose volume backup is overdue or has failed.
    backup_overdue_spaces: Gauge[];
    /// Time since the last drill.
    drill_age_seconds: Gauge[];
    /// Whether the last drill has passed, and is recent. Absent if drills are off.
    drill_ok: Gauge[];
    /// The `rto` and `rpo` that the last drill has measured.
    drill_seconds: Gauge[figure];
    /// Spaces of this home whose files have no second copy: as a `problem`, or as `expected`.
    spaces_with_one_copy: Gauge[kind];
    /// Spaces of this home whose copy on a keeper is late, outdated or incomplete.
    spaces_with_flawed_copy: Gauge[];
    /// Age of the oldest change on this home whose backup is due or fails: as a `problem`, or as `expected`.
    unsaved_age_seconds: Gauge[kind];
    /// Approximate size of the copies that this server keeps.
    kept_bytes: Gauge[];
    /// 0 if this home's last drill of keepers has failed, or is too old.
    keeper_drill_ok: Gauge[];
}

impl Metrics {
    /// Returns the current values in the OpenMetrics text format.
    pub fn encode(&self) -> String {
        let mut text = String::new();
        // Writing to a string cannot fail.
        text::encode(&mut text, &self.registry).ok();
        text
    }
}
