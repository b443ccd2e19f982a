//! Positions of the items of a list: strings that sort between those of their neighbours.
//!
//! A position is a path of steps, each written `rank.writer.offset`. Rank and writer name a *block*,
//! and only that writer adds offsets to it. A writer extends its own block if that is next to the
//! gap, and otherwise opens one. So everything that a writer inserts into one gap stays in one block,
//! and does not interleave with what others insert there at the same time.
//!
//! Positions are never renumbered, because that would overwrite concurrent moves. Instead, their
//! length is limited to 1 KiB.

use std::fmt;

use super::fraction::Fraction;

/// One step of a position.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Step {
    rank: Fraction,
    writer: String,
    offset: Fraction,
}

/// A position. Its text sorts as it does, because `.` sorts before all digits.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position(Vec<Step>);

impl Position {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let parts: Vec<_> = text.split('.').collect();
        let (steps, []) = parts.as_chunks::<3>() else { return None };
        let step = |[rank, writer, offset]: &[&str; 3]| {
            let (rank, offset) = (Fraction::parse(rank)?, Fraction::parse(offset)?);
            let is_valid = writer.bytes().all(|byte| byte.is_ascii_alphanumeric());
            is_valid.then(|| Step { rank, writer: (*writer).to_owned(), offset })
        };
        steps.iter().map(step).collect::<Option<_>>().map(Self)
    }

    /// Returns a position after `left` and before `right`, for the writer `me`.
    pub(super) fn between(left: Option<&Self>, right: Option<&Self>, me: &str) -> Self {
        let mut left = left.into_iter().flat_map(|position| &position.0);
        let mut right = right.map(|position| position.0.iter());
        let mut path = Vec::new();
        let last = loop {
            match (left.next(), right.as_mut().and_then(Iterator::next)) {
                (Some(low), Some(high)) if low == high => path.push(low.clone()),
                (Some(low), high) if low.writer == me => {
                    let high = high.filter(|high| high.rank == low.rank && high.writer == me);
                    let limit = high.map(|high| &high.offset);
                    let offset = Fraction::between(Some(&low.offset), limit);
                    break Step { offset, ..low.clone() };
                }
                (_, Some(high)) if high.writer == me => {
                    let offset = Fraction::between(None, Some(&high.offset));
                    break Step { offset, ..high.clone() };
                }
                // No block fits between these two, so the new one goes below the left step.
                (Some(low), Some(high)) if low.rank == high.rank => {
                    path.push(low.clone());
                    right = None;
                }
                (low, high) => {
                    let [low, high] = [low, high].map(|step| step.map(|step| &step.rank));
                    let (rank, offset) =
                        (Fraction::between(low, high), Fraction::between(None, None));
                    break Step { rank, writer: me.to_owned(), offset };
                }
            }
        };
        path.push(last);
        Self(path)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, Step { rank, writer, offset }) in self.0.iter().enumerate() {
            let separator = if at == 0 { "" } else { "." };
            write!(f, "{separator}{rank}.{writer}.{offset}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
