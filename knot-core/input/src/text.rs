//! The reader of text: limits its size, decodes it, and unifies its line endings.
//!
//! It changes no other character. Input that must keep its bytes, as that of `knot cp`, does not come
//! here.

use std::{
    fs::File,
    io::{self, BufRead, Read},
    path::Path,
};

use encoding_rs::{Encoding, UTF_8};

/// Maximum size of a file or of standard input, in bytes.
pub const MAX_SIZE: usize = 1 << 20;
/// The byte order mark.
pub(crate) const BOM: char = '\u{feff}';

/// A text cannot be read. The caller adds the name of the file.
#[derive(Debug, thiserror::Error)]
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
    /// It has the character U+0000, which no text has.
    #[error(
        "line {line} has a zero byte, so this is UTF-32, UTF-16 without a byte order mark, or no \
         text: save the text as UTF-8"
    )]
    Zero {
        /// The first line that has one, starting at 1.
        line: usize,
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

/// Reads the first line of a text, without its line ending. Unless the text is UTF-16, this does
/// not wait for the end of the input.
///
/// # Errors
/// As for [`read_file`].
pub fn read_line(mut input: impl BufRead) -> Result<String, TextError> {
    let mut bytes = Vec::new();
    input.by_ref().take(MAX_SIZE as u64 + 1).read_until(b'\n', &mut bytes)?;
    // In UTF-16, the byte of a line feed can be a part of any character.
    if Encoding::for_bom(&bytes).is_some_and(|(encoding, _)| encoding != UTF_8) {
        bytes.extend(read_bytes(input)?);
    }
    Ok(decode(&bytes)?.lines().next().unwrap_or_default().to_owned())
}

/// Returns the value that a file or standard input holds: its text without the last line ending.
pub fn value(text: &str) -> &str {
    text.strip_suffix('\n').unwrap_or(text)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, and [normalises](normalise) the result.
///
/// # Errors
/// There are too many bytes, or they have another encoding.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    if bytes.len() > MAX_SIZE {
        return Err(TextError::TooLarge);
    }
    let (text, encoding, has_errors) = UTF_8.decode(bytes);
    let line_with = |character: char| text.find(character).map(|at| line_at(&text, at).0);
    if let Some(line) = line_with('\0') {
        return Err(TextError::Zero { line });
    }
    if has_errors {
        let line = line_with(char::REPLACEMENT_CHARACTER).unwrap_or(1);
        return Err(TextError::Encoding { line, encoding: encoding.name() });
    }
    Ok(normalise(&text))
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
