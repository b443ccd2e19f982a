//! Reads CBOR one item at a time. Nothing here is generic, so a program has one copy of it.

use std::borrow::Cow;

use serde::de::{Error as _, Expected, Unexpected};
use serde_cbor::Error;

/// An item must lie inside fewer arrays, maps and tags than this. It bounds the stack.
const MAX_DEPTH: u8 = 128;

/// The first byte of `null`.
const NULL: u8 = 0xf6;
/// The byte that ends an item of indefinite length.
const BREAK: u8 = 0xff;
/// The value of the lower five bits of a first byte that announces an indefinite length.
const INDEFINITE: u8 = 31;

/// A scalar, or the beginning of an array or a map.
pub(super) enum Item<'de> {
    Unsigned(u64, Width),
    /// The integer that is this much below -1.
    Negative(u64, Width),
    Bytes(Cow<'de, [u8]>),
    Text(Cow<'de, str>),
    Array(Contents),
    Map(Contents),
    Bool(bool),
    /// `null` or `undefined`.
    Null,
    Single(f32),
    Double(f64),
}

/// The size in which an integer was written.
#[derive(Clone, Copy)]
pub(super) enum Width {
    /// It is part of the first byte.
    Bits5,
    Bits8,
    Bits16,
    Bits32,
    Bits64,
}

impl Width {
    fn of(first: u8) -> Self {
        match first & 31 {
            ..24 => Self::Bits5,
            24 => Self::Bits8,
            25 => Self::Bits16,
            26 => Self::Bits32,
            _ => Self::Bits64,
        }
    }
}

/// The unread elements of an array, or entries of a map.
#[derive(Clone, Copy)]
pub(super) struct Contents {
    /// Their number, unless a [`BREAK`] ends them.
    pub(super) left: Option<u64>,
    /// The number of arrays, maps and tags around them.
    pub(super) depth: u8,
}

/// The bytes that have not been read yet.
pub(super) struct Input<'de>(pub(super) &'de [u8], pub(super) Strings);

/// The meaning of a string where a type has both a compact and a readable form.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Strings {
    Compact,
    Readable,
}

impl<'de> Input<'de> {
    /// Reads an item that lies inside `depth` others. Skips its tags.
    pub(super) fn item(&mut self, mut depth: u8) -> Result<Item<'de>, Error> {
        loop {
            let first = self.byte()?;
            return Ok(match first >> 5 {
                0 => Item::Unsigned(self.argument(first)?, Width::of(first)),
                1 => Item::Negative(self.argument(first)?, Width::of(first)),
                2 => Item::Bytes(self.string(first)?),
                3 => Item::Text(text(self.string(first)?)?),
                4 => Item::Array(self.contents(first, depth)?),
                5 => Item::Map(self.contents(first, depth)?),
                6 => {
                    self.argument(first)?;
                    depth = deeper(depth)?;
                    continue;
                }
                _ => self.simple(first)?,
            });
        }
    }

    /// Skips `null`, and returns whether it was there.
    pub(super) fn skip_null(&mut self) -> bool {
        self.0.first() == Some(&NULL) && self.byte().is_ok()
    }

    /// Returns whether another element or entry follows, and counts it as read.
    pub(super) fn advance(&mut self, contents: &mut Contents) -> bool {
        match &mut contents.left {
            Some(0) => false,
            Some(left) => {
                *left -= 1;
                true
            }
            None => self.0.first() != Some(&BREAK),
        }
    }

    /// Reads the end of an array or a map. Fails if it has unread contents.
    pub(super) fn close(&mut self, contents: Contents) -> Result<(), Error> {
        match contents.left {
            Some(0) => Ok(()),
            None if self.byte()? == BREAK => Ok(()),
            _ => Err(Error::custom("an array or a map is longer than expected")),
        }
    }

    /// Fails if bytes are left.
    pub(super) fn end(&self) -> Result<(), Error> {
        match self.0.len() {
            0 => Ok(()),
            left => Err(Error::custom(format_args!("{left} bytes follow the value"))),
        }
    }

    fn byte(&mut self) -> Result<u8, Error> {
        self.0.split_off_first().copied().ok_or_else(cut_off)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let (array, rest) = self.0.split_first_chunk().ok_or_else(cut_off)?;
        self.0 = rest;
        Ok(*array)
    }

    /// Reads the number that belongs to a first byte: a value, a length or a tag.
    fn argument(&mut self, first: u8) -> Result<u64, Error> {
        Ok(match first & 31 {
            small @ ..24 => small.into(),
            24 => self.byte()?.into(),
            25 => u16::from_be_bytes(self.array()?).into(),
            26 => u32::from_be_bytes(self.array()?).into(),
            27 => u64::from_be_bytes(self.array()?),
            _ => return Err(unexpected(first)),
        })
    }

    fn contents(&mut self, first: u8, depth: u8) -> Result<Contents, Error> {
        let left = if first & 31 == INDEFINITE { None } else { Some(self.argument(first)?) };
        Ok(Contents { left, depth: deeper(depth)? })
    }

    /// Reads the bytes of a string. Only one that comes in chunks is copied.
    fn string(&mut self, first: u8) -> Result<Cow<'de, [u8]>, Error> {
        if first & 31 != INDEFINITE {
            return self.chunk(first).map(Cow::Borrowed);
        }
        let mut joined = Vec::new();
        loop {
            match self.byte()? {
                BREAK => return Ok(Cow::Owned(joined)),
                next if next >> 5 == first >> 5 => joined.extend_from_slice(self.chunk(next)?),
                next => return Err(unexpected(next)),
            }
        }
    }

    fn chunk(&mut self, first: u8) -> Result<&'de [u8], Error> {
        let length = usize::try_from(self.argument(first)?).unwrap_or(usize::MAX);
        self.0.split_off(..length).ok_or_else(cut_off)
    }

    fn simple(&mut self, first: u8) -> Result<Item<'de>, Error> {
        Ok(match first {
            0xf4 => Item::Bool(false),
            0xf5 => Item::Bool(true),
            NULL | 0xf7 => Item::Null,
            0xf9 => Item::Single(half::f16::from_be_bytes(self.array()?).into()),
            0xfa => Item::Single(f32::from_be_bytes(self.array()?)),
            0xfb => Item::Double(f64::from_be_bytes(self.array()?)),
            _ => return Err(unexpected(first)),
        })
    }
}

impl Item<'_> {
    /// Returns the error for this item in a place where another type was expected.
    #[cold]
    pub(super) fn mismatch(self, expected: &dyn Expected) -> Error {
        let found = match &self {
            Self::Unsigned(value, _) => Unexpected::Unsigned(*value),
            Self::Negative(..) => Unexpected::Other("negative integer"),
            Self::Bytes(bytes) => Unexpected::Bytes(bytes),
            Self::Text(text) => Unexpected::Str(text),
            Self::Array(_) => Unexpected::Seq,
            Self::Map(_) => Unexpected::Map,
            Self::Bool(value) => Unexpected::Bool(*value),
            Self::Null => Unexpected::Unit,
            Self::Single(value) => Unexpected::Float((*value).into()),
            Self::Double(value) => Unexpected::Float(*value),
        };
        Error::invalid_type(found, expected)
    }
}

fn text(bytes: Cow<'_, [u8]>) -> Result<Cow<'_, str>, Error> {
    let text = match bytes {
        Cow::Borrowed(bytes) => str::from_utf8(bytes).ok().map(Cow::Borrowed),
        Cow::Owned(bytes) => String::from_utf8(bytes).ok().map(Cow::Owned),
    };
    text.ok_or_else(|| Error::custom("a string is not valid UTF-8"))
}

fn deeper(depth: u8) -> Result<u8, Error> {
    let deeper = Some(depth + 1).filter(|depth| *depth < MAX_DEPTH);
    deeper.ok_or_else(|| Error::custom("the value is nested too deeply"))
}

#[cold]
pub(super) fn cut_off() -> Error {
    Error::custom("the value is cut off")
}

#[cold]
fn unexpected(byte: u8) -> Error {
    Error::custom(format_args!("unexpected byte {byte:#04x}"))
}
