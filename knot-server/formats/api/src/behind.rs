//! How a client accepts older data from a server that lacks its latest changes, and how the server
//! marks such a response.

/// The preference, in the header `prefer`, with which a client accepts older data.
pub const PREFER_AVAILABLE: &str = "knot-available";

/// The header that marks a response from a server that lacks changes. It has the names of the
/// servers that hold them, separated by commas, or [`UNKNOWN_HOLDER`].
pub const BEHIND_HEADER: &str = "knot-behind";

/// The header with the [`BehindReason`] of a marked response.
pub const BEHIND_REASON_HEADER: &str = "knot-behind-reason";

/// The header with the URL of a server that holds the changes. It can appear several times.
pub const BEHIND_URL_HEADER: &str = "knot-behind-url";

/// The header that marks a response from a server that waits for its disk or database. Its data
/// may be older than that of other servers, even without [`BEHIND_HEADER`].
pub const STALLED_HEADER: &str = "knot-stalled";

/// The value of [`BEHIND_HEADER`] if the server cannot name a holder.
pub const UNKNOWN_HOLDER: &str = "?";

const STALLED_NOTICE: &str =
    "This server waits for its disk or database. Until that ends, it may show older data.";

/// Why a server lacks changes that a client has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BehindReason {
    /// Their holder is reachable, but they have not arrived in time.
    Slow,
    /// Their holder is unreachable.
    Unreachable,
    /// Their holder was removed or restored from a backup, and no other server has them.
    Lost,
    /// The server cannot store them. It sends [`STALLED_HEADER`], and the reason `slow`.
    Stalled,
}

impl BehindReason {
    /// Returns the value of [`BEHIND_REASON_HEADER`].
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Slow | Self::Stalled => "slow",
            Self::Unreachable => "unreachable",
            Self::Lost => "lost",
        }
    }

    /// Parses the output of [`BehindReason::as_str`].
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Slow, Self::Unreachable, Self::Lost].into_iter().find(|one| one.as_str() == name)
    }

    /// Returns where the changes are, to follow words such as "your latest changes".
    pub fn whereabouts(self, holders: &[&str]) -> String {
        let holders = if holders.is_empty() { "another server" } else { &holders.join(" or ") };
        match self {
            Self::Slow => format!("are on {holders}, which is slow to send them"),
            Self::Unreachable => format!("are on {holders}, which cannot be reached"),
            Self::Lost => format!("were only on {holders}, and are lost"),
            Self::Stalled => {
                format!("are on {holders}, and this server waits for its disk or database")
            }
        }
    }

    /// Returns the two sentences that tell users why they see older data.
    pub fn notice(self, holders: &[&str]) -> String {
        let outlook = match self {
            Self::Slow => "They will appear when they arrive",
            Self::Unreachable => "They will appear when it is back",
            Self::Lost => "Check what is missing, and repeat them",
            Self::Stalled => return STALLED_NOTICE.to_owned(),
        };
        format!("Your latest changes {}. {outlook}.", self.whereabouts(holders))
    }
}
