//! The cluster's settings for alarms and for messages to users.

use crate::{id::Id, sealing::Sealed};

crate::entity! {
    /// The channels that receive alarms, and the message on all pages. There is only one, with the id
    /// [`Notifications::id`].
    pub struct Notifications("notifications", 1) {
        /// The settings of each channel as JSON, by name. They are sealed, because URLs often contain
        /// passwords.
        channels: Map<String, Sealed> [RemovalWins],
        /// The message that every page shows; empty for none.
        banner: Field<String>,
    }
}

impl Notifications {
    /// Returns the id of the only document of this type.
    pub fn id() -> Id<Self> {
        Id::from_natural_key(&[b"notifications"])
    }
}
