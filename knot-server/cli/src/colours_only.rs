//! Filters a program's output for the user's terminal: text and colours pass, nothing else does.
//!
//! Other escape sequences can set the clipboard or the title, make the terminal type, or overwrite
//! what the user has seen.

const ESCAPE: char = '\u{1b}';
/// Maximum length of the parameters of a colour, in bytes.
const MAX_PARAMETERS_LEN: usize = 128;

/// A filter for one stream, whose chunks may end anywhere.
#[derive(Debug, Default)]
pub(crate) struct ColoursOnly {
    /// The beginning of a character that the last chunk ended in.
    incomplete: Vec<u8>,
    state: State,
    /// Whether a colour may be set.
    coloured: bool,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Text,
    /// After a carriage return, which was printed as a line break.
    Return,
    /// After ESC.
    Escape,
    /// After `ESC [`, with the parameters so far; `None` if it cannot be a colour.
    Control(Option<String>),
    /// In a string such as a title. A line break ends it too, so it cannot hide the rest of a log.
    String,
}

/// Returns a whole text with no escape sequences but those of colours, which end with it.
pub fn with_colours_only(text: &[u8]) -> String {
    let mut filter = ColoursOnly::default();
    filter.feed(text) + &filter.finish()
}

impl ColoursOnly {
    /// Returns the text to print for a chunk.
    pub(crate) fn feed(&mut self, chunk: &[u8]) -> String {
        let bytes = [std::mem::take(&mut self.incomplete).as_slice(), chunk].concat();
        let mut text = String::new();
        let mut parts = bytes.utf8_chunks().peekable();
        while let Some(part) = parts.next() {
            part.valid().chars().for_each(|c| self.push(c, &mut text));
            let is_cut = str::from_utf8(part.invalid()).is_err_and(|why| why.error_len().is_none());
            if is_cut && parts.peek().is_none() {
                self.incomplete = part.invalid().to_vec();
            } else if !part.invalid().is_empty() {
                self.push(char::REPLACEMENT_CHARACTER, &mut text);
            }
        }
        text
    }

    /// Returns the text to print at the end of the stream. It resets the colours.
    pub(crate) fn finish(mut self) -> String {
        let mut text = String::new();
        if !self.incomplete.is_empty() {
            self.push(char::REPLACEMENT_CHARACTER, &mut text);
        }
        if self.coloured {
            text.push_str("\u{1b}[0m");
        }
        text
    }

    fn push(&mut self, c: char, text: &mut String) {
        self.state = match (std::mem::take(&mut self.state), c) {
            (_, ESCAPE) => State::Escape,
            (State::Return, '\n') => State::Text,
            (State::Return, '\r') => State::Return,
            // A progress bar gets a line for each step, instead of overwriting its line.
            (_, '\r' | '\n') => {
                text.push('\n');
                if c == '\r' { State::Return } else { State::Text }
            }
            (State::String, '\u{7}' | '\u{9c}') => State::Text,
            (State::String, _) => State::String,
            (State::Escape, '[') => State::Control(Some(String::new())),
            (State::Escape, ']' | 'P' | 'X' | '^' | '_') => State::String,
            (State::Escape, ' '..='/') => State::Escape,
            (State::Control(Some(mut parameters)), '0'..=';')
                if parameters.len() < MAX_PARAMETERS_LEN =>
            {
                parameters.push(c);
                State::Control(Some(parameters))
            }
            (State::Control(Some(parameters)), 'm') => {
                text.push_str(&format!("{ESCAPE}[{parameters}m"));
                self.coloured = !matches!(parameters.as_str(), "" | "0");
                State::Text
            }
            (State::Control(_), ' '..='?') => State::Control(None),
            (State::Escape | State::Control(_), '0'..='~') => State::Text,
            _ => {
                text.extend((c == '\t' || !c.is_control()).then_some(c));
                State::Text
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filtered(output: &[u8], chunk_len: usize) -> String {
        let mut filter = ColoursOnly::default();
        let text: String = output.chunks(chunk_len).map(|chunk| filter.feed(chunk)).collect();
        text + &filter.finish()
    }

    #[test]
    fn only_text_and_colours_pass_however_the_output_is_split() {
        let long = format!("\x1b[{}mx", "1;".repeat(MAX_PARAMETERS_LEN));
        for (output, shown) in [
            ("plain\ttext ✓ 😀\n".as_bytes(), "plain\ttext ✓ 😀\n"),
            (b"\x1b[1;31mred\x1b[m", "\x1b[1;31mred\x1b[m"),
            (b"\x1b[38:2::1:2:3mleft on", "\x1b[38:2::1:2:3mleft on\x1b[0m"),
            (b"a\x1b[2J\x1b[1A\x1b[6n\x1b[?1049h\x1b[>4;2m\x1b[0 qb", "ab"),
            (b"a\x1b]52;c;aGk=\x07b\x1b]0;title\x1b\\c\x1bP$q\x1b\\d", "abcd"),
            (b"a\x1b]0;never closed\nb", "a\nb"),
            (b"a\x1bc\x1b(0\x1b7\x1b\x1b[2Kb", "ab"),
            (b"a\x07\x08\x0b\x0c\x0e\x05\x00\x7fb", "ab"),
            (b"shown\rhidden\r\nnext\r\r\n", "shown\nhidden\nnext\n"),
            ("a\u{9b}2J\u{9d}0;b\u{85}".as_bytes(), "a2J0;b"),
            (b"a\x9b2J\xe2\x9cb\xe2", "a\u{fffd}2J\u{fffd}b\u{fffd}"),
            (b"\x1b[31\x00m\x1b[3\x1b[2J1m", "m1m"),
            (long.as_bytes(), "x"),
        ] {
            for chunk_len in 1..=output.len() {
                assert_eq!(filtered(output, chunk_len), shown, "{output:?} by {chunk_len}");
            }
        }
    }
}
