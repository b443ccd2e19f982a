//! Deprecated names: those that `knot-core` had for these items in release `0fe145f`.
//!
//! Each module here is re-exported, hidden, by the module with the same name. New code needs none of
//! this. `docs/src/upgrading.md` lists what Rust cannot alias.

/// Marks items as deprecated, and hides them in the documentation. Each follows the name of its
/// replacement.
#[doc(hidden)]
#[macro_export]
macro_rules! old_names {
    ($( $new:literal $item:item )+) => {
        $(
            #[doc(hidden)]
            #[deprecated = concat!("use `", $new, "`")]
            #[allow(deprecated, non_snake_case, non_upper_case_globals)]
            $item
        )+
    };
}

pub(crate) mod agent {
    use std::ops::RangeInclusive;

    use bytes::Bytes;

    use crate::{
        agent::{self as now, CommandSpec, Enrolled, FromAgent, FromTerminal, Open, ToAgent},
        wire,
    };

    old_names! {
        "CommandSpec" pub type Run = CommandSpec;
        "Incoming" pub type Heard = now::Incoming;
        "MonitorConfig" pub type Watching = now::MonitorConfig;
        "NewTerminal" pub type Make = now::NewTerminal;
        "ACCEPT_QUEUE_CAPACITY" pub const WAITING_CONNECTIONS: usize = now::ACCEPT_QUEUE_CAPACITY;
        "AGENT_LINKS_RANGE" pub const LINKS: RangeInclusive<u64> = now::AGENT_LINKS_RANGE;
        "FAILURES_RANGE" pub const FAILURES: RangeInclusive<u64> = now::FAILURES_RANGE;
        "INTERVAL_RANGE" pub const INTERVALS: RangeInclusive<u64> = now::INTERVAL_RANGE;
        "TIMEOUT_RANGE" pub const TIMEOUTS: RangeInclusive<u64> = now::TIMEOUT_RANGE;
        "excerpt" pub fn words(output: &[u8]) -> String { now::excerpt(output) }
        "escape_sequences" pub mod sequences { pub use crate::agent::escape_sequences::*; }
    }

    impl Enrolled {
        old_names! {
            "Accepted" pub const Yes: Self = Self::Accepted;
            "HomeUnreachable" pub const NoHome: Self = Self::HomeUnreachable;
            "SecretUsed" pub const Spent: Self = Self::SecretUsed;
            "StaleGeneration" pub const Stale: Self = Self::StaleGeneration;
        }
    }

    impl FromAgent {
        old_names! {
            "Stderr" pub fn ErrorOutput(bytes: Bytes) -> Self { Self::Stderr(bytes) }
            "Stdout" pub fn Output(bytes: Bytes) -> Self { Self::Stdout(bytes) }
            "from_frame" pub fn in_frame(frame: &Bytes) -> Result<Self, wire::Error> {
                Self::from_frame(frame)
            }
        }
    }

    impl FromTerminal {
        old_names! {
            "Ack" pub fn Taken(count: u64) -> Self { Self::Ack(count) }
            "Active" pub fn Leads(active: bool) -> Self { Self::Active(active) }
        }
    }

    impl Open {
        old_names! { "Exec" pub fn Run(command: CommandSpec) -> Self { Self::Exec(command) } }
    }

    impl ToAgent {
        old_names! {
            "Stdin" pub fn Input(bytes: Bytes) -> Self { Self::Stdin(bytes) }
            "StdinEof" pub const EndOfInput: Self = Self::StdinEof;
            "from_frame" pub fn in_frame(frame: &Bytes) -> Result<Self, wire::Error> {
                Self::from_frame(frame)
            }
        }
    }

    impl now::escape_sequences::Scanner {
        old_names! { "pending" pub fn unfinished(&self) -> Vec<u8> { self.pending() } }
    }
}

pub(crate) mod clock {
    // A type alias would lack the constructor.
    pub use crate::clock::Timestamp as Millis;
}

#[cfg(feature = "net")]
pub(crate) mod keys {
    old_names! { "KeyFingerprint" pub type PublicKey = crate::net::KeyFingerprint; }
}

#[cfg(feature = "net")]
pub(crate) mod tls {
    use crate::net::tls::{KeyStatus, KeyVerifier, rejection_reason};

    old_names! {
        "KeyStatus" pub type Verdict = KeyStatus;
        "KeyVerifier" pub type Judge = KeyVerifier;
        "rejection_reason" pub fn says(error: &quinn::ConnectionError) -> Option<KeyStatus> {
            rejection_reason(error)
        }
    }

    impl KeyStatus {
        old_names! { "Accepted" pub const Known: Self = Self::Accepted; }
    }
}

pub(crate) mod wire {
    old_names! {
        "MAX_UNAUTHENTICATED_FRAME"
        pub const MAX_STRANGER_FRAME: usize = crate::wire::MAX_UNAUTHENTICATED_FRAME;
    }
}
