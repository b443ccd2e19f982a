//! Numbers between 0 and 1 whose text sorts as they do. There is always another one between two.

use std::fmt::{self, Write as _};

/// The digits, in ASCII order.
pub(super) const DIGITS: &[u8; 62] =
    b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const MAX_DIGIT: u8 = 61;
/// This many lowest or highest digits in a row come from insertions that all go in one direction.
const RUN: usize = 2;

/// The digits after the point. The last one is not zero.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fraction(Vec<u8>);

impl Fraction {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let digit = |byte| u8::try_from(DIGITS.binary_search(&byte).ok()?).ok();
        let digits: Vec<_> = text.bytes().map(digit).collect::<Option<_>>()?;
        digits.last().is_some_and(|last| *last > 0).then_some(Self(digits))
    }

    /// Returns a short fraction above `low` and below `high`.
    ///
    /// Each call that halves a gap adds a sixth of a digit. If each result is the next bound on the
    /// same side, the length grows only with the logarithm of the number of calls.
    pub(super) fn between(low: Option<&Self>, high: Option<&Self>) -> Self {
        let mut digits = match (low, high) {
            (None, None) => vec![MAX_DIGIT.div_ceil(2)],
            (Some(low), None) => after(&low.0),
            (None, Some(high)) => before(&high.0),
            (Some(low), Some(high)) => inside(&low.0, &high.0),
        };
        while digits.pop_if(|last| *last == 0).is_some() {}
        Self(digits)
    }
}

impl fmt::Display for Fraction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = self.0.iter().filter_map(|digit| DIGITS.get(usize::from(*digit)));
        bytes.try_for_each(|byte| f.write_char(char::from(*byte)))
    }
}

/// Adds one step. Steps get smaller as the number approaches 1.
fn after(low: &[u8]) -> Vec<u8> {
    let mut digits = padded(low, 2 * leading(low, MAX_DIGIT) + 2);
    for digit in digits.iter_mut().rev() {
        *digit = if *digit == MAX_DIGIT { 0 } else { *digit + 1 };
        if *digit > 0 {
            break;
        }
    }
    digits
}

/// Subtracts one step. Steps get smaller as the number approaches 0.
fn before(high: &[u8]) -> Vec<u8> {
    let mut digits = padded(high, 2 * leading(high, 0) + 2);
    for digit in digits.iter_mut().rev() {
        *digit = digit.checked_sub(1).unwrap_or(MAX_DIGIT);
        if *digit < MAX_DIGIT {
            break;
        }
    }
    digits
}

fn inside(low: &[u8], high: &[u8]) -> Vec<u8> {
    let common = (0..high.len()).take_while(|at| digit(low, *at) == digit(high, *at)).count();
    if common >= low.len() + RUN {
        return [low, &before(high.get(low.len()..).unwrap_or_default())].concat();
    }
    let (smaller, larger) = (digit(low, common), digit(high, common));
    if larger > smaller + 1 {
        return [padded(low, common), vec![smaller.midpoint(larger)]].concat();
    }
    let rest = low.get(common + 1..).unwrap_or_default();
    let tail = match leading(rest, MAX_DIGIT) {
        full if full >= RUN => after(rest),
        full => [padded(rest, full), vec![digit(rest, full).midpoint(MAX_DIGIT + 1)]].concat(),
    };
    [padded(low, common + 1), tail].concat()
}

fn digit(digits: &[u8], at: usize) -> u8 {
    digits.get(at).copied().unwrap_or(0)
}

/// Cuts off digits, or adds zeros.
fn padded(digits: &[u8], len: usize) -> Vec<u8> {
    (0..len).map(|at| digit(digits, at)).collect()
}

fn leading(digits: &[u8], wanted: u8) -> usize {
    digits.iter().take_while(|digit| **digit == wanted).count()
}
