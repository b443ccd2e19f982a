//! The writer: the random id under which one run of a server writes counters and lists.

use serde::Serialize;

use super::fraction::{DIGITS, Fraction};
use crate::{digest, wire};

/// Length of a writer's id. It has 65 random bits.
const ID_LEN: usize = 11;

/// A writer must know everything that it has ever written. So a server takes a new one at each
/// start, after a failed commit, and after it has found damage.
#[derive(Clone, Debug)]
pub(crate) struct Writer {
    id: String,
    last_item: Option<Fraction>,
}

impl Writer {
    pub(crate) fn new(random: [u8; 16]) -> Self {
        let digit = |byte: u8| DIGITS.get(usize::from(byte) % DIGITS.len()).copied();
        let id = random.into_iter().take(ID_LEN).filter_map(digit).map(char::from).collect();
        Self { id, last_item: None }
    }

    /// Returns the writer that belongs to no server. It writes the counts of seeds, resets and undeleted copies.
    pub(super) fn shared() -> Self {
        Self::new([0; 16])
    }

    /// Returns a writer whose id follows from `content`, and so is the same on every server.
    pub(super) fn derived<T: Serialize>(content: &T) -> Self {
        let hash = digest::of(&wire::encode(content).unwrap_or_default());
        Self::new(hash.first_chunk().copied().unwrap_or_default())
    }

    /// Calls `write` with an id that this writer has in no other place.
    pub(crate) fn only_in<T>(
        &mut self,
        place: &impl Serialize,
        write: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let mut there =
            Self { last_item: self.last_item.take(), ..Self::derived(&(&self.id, place)) };
        let written = write(&mut there);
        self.last_item = there.last_item;
        written
    }

    pub(super) fn id(&self) -> &str {
        &self.id
    }

    /// Returns a new id for an item of a list. It sorts after this writer's earlier ones.
    pub(super) fn next_item(&mut self) -> String {
        let number = Fraction::between(self.last_item.as_ref(), None);
        format!("{}{}", self.id, self.last_item.insert(number))
    }
}
