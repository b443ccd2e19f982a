//! The number of servers that hold a write before its response.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The preference (RFC 7240) with which a request asks for a number of copies, as in
/// `prefer: knot-copies=2`.
pub const PREFER_COPIES: &str = "knot-copies";
/// The response header with the number of servers that are known to hold a write.
pub const COPIES_HEADER: &str = "knot-copies";
/// The response header with the number of copies that the request or the [`WritePolicy`] asked for.
pub const COPIES_WANTED_HEADER: &str = "knot-copies-wanted";
/// The largest number of copies that can be asked for.
pub const MAX_COPIES: u64 = 100;

/// What a server waits for before it responds to a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WritePolicy {
    /// The number of servers that should hold a write, from 1 to 100. A request overrides it with
    /// `prefer: knot-copies=N`. With fewer servers in reach, the write still succeeds.
    pub copies: u64,
}
