//! Decimal numbers, which sizes and durations share. They are exact, unlike floating-point ones.

/// Maximum number of digits, so that no product with a unit overflows.
const MAX_DIGITS: usize = 22;

/// A number that is not negative.
#[derive(Clone, Copy)]
pub(crate) struct Decimal {
    digits: u128,
    divisor: u128,
}

impl Decimal {
    /// Reads the number that a text begins with, and returns the rest.
    ///
    /// A comma is a decimal point too, but not before three digits: `1,500` could be either number.
    pub(crate) fn split(text: &str) -> Option<(Self, &str)> {
        let (whole, rest) = split_digits(text.strip_prefix('+').unwrap_or(text));
        let (fraction, rest) = match rest.strip_prefix(['.', ',']).map(split_digits) {
            Some((fraction, _)) if rest.starts_with(',') && matches!(fraction.len(), 0 | 3) => {
                return None;
            }
            Some(parts) => parts,
            None => ("", rest),
        };
        if whole.len() + fraction.len() > MAX_DIGITS {
            return None;
        }
        let digits = [whole, fraction].concat().parse().ok()?;
        let divisor = 10_u128.pow(fraction.len().try_into().ok()?);
        Some((Self { digits, divisor }, rest))
    }

    /// Returns the product with a unit, rounded down.
    pub(crate) fn times(self, unit: u64) -> Option<u128> {
        Some(self.digits.checked_mul(unit.into())? / self.divisor)
    }

    /// Returns the number if it has no fraction.
    pub(crate) fn whole(self) -> Option<u128> {
        self.digits.is_multiple_of(self.divisor).then_some(self.digits / self.divisor)
    }
}

/// Splits a text after its leading digits.
pub(crate) fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.bytes().take_while(u8::is_ascii_digit).count())
}

/// Returns a number if documents can store it: they have signed integers.
pub(crate) fn storable(number: u128) -> Option<u64> {
    i64::try_from(number).ok().map(i64::unsigned_abs)
}
