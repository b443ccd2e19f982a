//! Reads what begins with `$` or a backtick.

use super::{Reader, words::Word};
use crate::render::shell::layout::{Place, Token};

fn is_in_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

impl Reader<'_> {
    pub(super) fn dollar(&mut self, place: Place, word: &mut Word) {
        let next = match self.token(1) {
            Some(Token::Value(_)) => return self.lead("$", place, word),
            Some(Token::Char(c)) if is_in_name(c) || "({[$@*#?!-".contains(c) => c,
            _ => return self.take(place, word),
        };
        self.expansion(word);
        self.at += 2;
        match next {
            '(' if self.char(0) == Some('(') => self.arithmetic('(', ')'),
            '(' => self.substitution(),
            '[' => self.arithmetic('[', ']'),
            '{' => self.deeper(|reader| reader.parameter(place, word)),
            c if is_in_name(c) => {
                while self.char(0).is_some_and(is_in_name) {
                    self.at += 1;
                }
                if matches!(self.token(0), Some(Token::Value(_))) {
                    self.take_with(place, word, |slot| slot.fragile = true);
                }
            }
            _ => {}
        }
    }

    /// Reads the rest of `$(…)`.
    pub(super) fn substitution(&mut self) {
        let outer = std::mem::take(&mut self.pending);
        self.deeper(|reader| reader.commands(true));
        self.pending.splice(..0, outer);
    }

    /// Reads a command in backticks. The shell removes one level of escapes before it reads it.
    pub(super) fn backticks(&mut self, place: Place, word: &mut Word) {
        self.expansion(word);
        self.at += 1;
        let mut inner = Vec::new();
        while !self.is_at_end() && !self.eat('`') {
            match (self.char(0), self.char(1)) {
                (Some('\\'), Some('$' | '`' | '\\')) => inner.extend(self.escaped()),
                (Some('\\'), Some('"')) if place == Place::Double => inner.extend(self.escaped()),
                _ => {
                    inner.extend(self.units.get(self.at));
                    self.at += 1;
                }
            }
        }
        let mut reader = self.part(&inner);
        reader.backticks += 1;
        reader.deeper(|reader| reader.commands(false));
    }

    /// Reads arithmetic up to the `close` of an `open` that has been read.
    pub(super) fn arithmetic(&mut self, open: char, close: char) {
        self.enclosed(open, close, Place::Number);
    }

    /// Reads up to the `close` of an `open` that has been read. The values in it get `place`.
    fn enclosed(&mut self, open: char, close: char, place: Place) {
        let mut inner = Word::default();
        self.deeper(|reader| {
            let mut unclosed = 1_usize;
            while unclosed > 0 && !reader.is_at_end() {
                match reader.char(0) {
                    Some(c) if c == open => unclosed += 1,
                    Some(c) if c == close => unclosed -= 1,
                    _ => {}
                }
                reader.unquoted(Place::Word, &mut inner);
            }
        });
        self.slots(&inner).for_each(|slot| slot.place = place);
    }

    /// Reads the rest of `${…}`, which stands in `place`.
    fn parameter(&mut self, place: Place, word: &mut Word) {
        // The first character can be a special parameter, or one of the prefixes `#` and `!`.
        if self.char(0).is_some_and(|c| "$@*#?!-".contains(c)) {
            self.at += 1;
        }
        while !self.is_at_end() && self.char(0).is_none_or(is_in_name) {
            self.take(Place::Name, &mut Word::default());
        }
        if self.eat('[') {
            self.enclosed('[', ']', Place::Name);
        }
        let has_colon = self.eat(':');
        let is_default = matches!(self.char(0), Some('-' | '=' | '+' | '?'));
        if has_colon && !is_default {
            return self.arithmetic('{', '}');
        }
        let is_quoted = matches!(place, Place::Double | Place::Document);
        let mut inner = Word::default();
        while !self.is_at_end() && !self.eat('}') {
            match self.char(0) {
                _ if !is_default => self.unquoted(Place::Word, &mut inner),
                _ if !is_quoted => self.unquoted(place, &mut inner),
                Some('"') => self.double_quotes(&mut inner),
                Some('\\') if self.char(1) == Some('}') => self.at += 2,
                _ => self.expanding(Place::Double, &mut inner),
            }
        }
        if is_default {
            word.units
                .extend(inner.units.iter().filter(|unit| matches!(unit.token, Token::Value(_))));
            word.slots.append(&mut inner.slots);
        } else {
            self.slots(&inner).for_each(|slot| slot.fragile = true);
        }
    }
}
