//! The reader of text: limits its size, decodes it, and unifies its line endings.
//!
//! It changes no other character. Input that must keep its bytes, as that of `knot cp`, does not come
//! here.

use std::{
    fs::File,
    io::{self, BufRead, Read},
    path::Path,
};

/// Maximum size of a file or of standard input, in bytes.
pub const MAX_SIZE: usize = 1 << 20;
/// The byte order mark.
pub(crate) const BOM: char = '\u{feff}';

/// A text cannot be read. The caller adds the name of the file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TextError {
    /// The system cannot read it.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// It has more than [`MAX_SIZE`] bytes.
    #[error("it is too large: expected at most 1 MiB")]
    TooLarge,
    /// It has another encoding, or is not text.
    #[error("line {line} is not valid {encoding}: save the text as UTF-8")]
    Encoding {
        /// The first line that cannot be decoded, starting at 1.
        line: usize,
        /// The encoding that the beginning of the text announces.
        encoding: &'static str,
    },
}

impl TextError {
    /// Returns whether the file does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Io(error) if error.kind() == io::ErrorKind::NotFound)
    }
}

impl From<TextError> for io::Error {
    fn from(error: TextError) -> Self {
        match error {
            TextError::Io(error) => error,
            other => Self::new(io::ErrorKind::InvalidData, other),
        }
    }
}

/// Reads a text file.
///
/// # Errors
/// The file cannot be read, is too large, or is not text.
pub fn read_file(path: &Path) -> Result<String, TextError> {
    read(File::open(path)?)
}

/// Reads a text to its end.
///
/// # Errors
/// As for [`read_file`].
pub fn read(input: impl Read) -> Result<String, TextError> {
    decode(&read_bytes(input)?)
}

/// Reads at most [`MAX_SIZE`] bytes, without decoding them.
///
/// # Errors
/// The input cannot be read, or is larger.
pub fn read_bytes(input: impl Read) -> Result<Vec<u8>, TextError> {
    let mut bytes = Vec::new();
    input.take(MAX_SIZE as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > MAX_SIZE { Err(TextError::TooLarge) } else { Ok(bytes) }
}

/// Reads the first line of a text, without its line ending. Unless the text is UTF-16 or UTF-32,
/// this does not wait for the end of the input.
///
/// # Errors
/// As for [`read_file`].
pub fn read_line(mut input: impl BufRead) -> Result<String, TextError> {
    let mut bytes = Vec::new();
    input.by_ref().take(MAX_SIZE as u64 + 1).read_until(b'\n', &mut bytes)?;
    // In these encodings, the byte of a line feed can be a part of any character.
    if Wide::of(&bytes).is_some() {
        bytes.extend(read_bytes(input)?);
    }
    Ok(decode(&bytes)?.lines().next().unwrap_or_default().to_owned())
}

/// Returns the value that a file or standard input holds: its text without the last line ending.
pub fn value(text: &str) -> &str {
    text.strip_suffix('\n').unwrap_or(text)
}

/// Decodes UTF-8, UTF-16 or UTF-32, and [normalises](normalise) the result.
///
/// Only UTF-32 needs a byte order mark.
///
/// # Errors
/// There are too many bytes, or they are not text.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    if bytes.len() > MAX_SIZE {
        return Err(TextError::TooLarge);
    }
    let text = match Wide::of(bytes) {
        Some(encoding) => &encoding.decode(bytes)?,
        None => str::from_utf8(bytes).map_err(|_| {
            let valid = bytes.utf8_chunks().next().map(|chunk| chunk.valid());
            undecodable(valid.unwrap_or_default(), "UTF-8")
        })?,
    };
    Ok(normalise(text))
}

/// Removes the byte order mark and the end-of-file mark of DOS, and ends each line with a line feed.
///
/// A carriage return without a line feed ends a line only in a text that has no line feed at all.
pub fn normalise(text: &str) -> String {
    let text = text.trim_start_matches(BOM);
    let text = text.strip_suffix('\u{1a}').unwrap_or(text);
    if !text.contains('\n') {
        return text.replace('\r', "\n");
    }
    text.split('\n').map(|line| line.trim_end_matches('\r')).collect::<Vec<_>>().join("\n")
}

/// Returns the number of the line that contains a byte, starting at 1, and that line.
pub fn line_at(text: &str, offset: usize) -> (usize, &str) {
    let before = text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
    (before + 1, text.split('\n').nth(before).unwrap_or_default())
}

fn undecodable(valid: &str, encoding: &'static str) -> TextError {
    TextError::Encoding { line: valid.matches('\n').count() + 1, encoding }
}

/// An encoding whose units have several bytes.
#[derive(Clone, Copy)]
struct Wide {
    width: usize,
    is_big_endian: bool,
}

impl Wide {
    /// Recognises the byte order mark, or else the zero bytes of the first two characters.
    fn of(bytes: &[u8]) -> Option<Self> {
        let (width, is_big_endian) = match bytes {
            [0xff, 0xfe, 0, 0, ..] => (4, false),
            [0, 0, 0xfe, 0xff, ..] => (4, true),
            [0xff, 0xfe, ..] | [1..=0xff, 0, 1..=0xff, 0, ..] => (2, false),
            [0xfe, 0xff, ..] | [0, 1..=0xff, 0, 1..=0xff, ..] => (2, true),
            _ => return None,
        };
        Some(Self { width, is_big_endian })
    }

    fn decode(self, bytes: &[u8]) -> Result<String, TextError> {
        let append = |unit: u32, byte: &u8| (unit << 8) | u32::from(*byte);
        let units = bytes.chunks_exact(self.width).map(|unit| match self.is_big_endian {
            true => unit.iter().fold(0, append),
            false => unit.iter().rev().fold(0, append),
        });
        let (encoding, characters): (_, Vec<_>) = match self.width {
            2 => {
                let units = units.filter_map(|unit| u16::try_from(unit).ok());
                ("UTF-16", char::decode_utf16(units).map(Result::ok).collect())
            }
            _ => ("UTF-32", units.map(char::from_u32).collect()),
        };
        let text: String = characters.iter().map_while(|character| *character).collect();
        if characters.contains(&None) || !bytes.len().is_multiple_of(self.width) {
            return Err(undecodable(&text, encoding));
        }
        Ok(text)
    }
}
