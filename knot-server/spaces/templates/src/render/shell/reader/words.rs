//! Reads one word of a script, with its quotes and escapes.

use super::Reader;
use crate::render::shell::layout::{Place, Slot, Span, Token, Unit};

/// A word of a script.
#[derive(Debug, Default)]
pub(super) struct Word {
    /// The text that a program gets: without quotes and escapes.
    pub(super) units: Vec<Unit>,
    /// The positions of the slots of the values in this text, in ascending order.
    pub(super) slots: Vec<usize>,
    /// Whether it is written with quotes or escapes.
    pub(super) quoted: bool,
}

impl Word {
    /// Returns the text of a word that can be a keyword: it has no quotes, values or expansions.
    pub(super) fn keyword(&self) -> Option<String> {
        self.chars().collect::<Option<String>>().filter(|_| !self.quoted)
    }

    /// Whether the word is one value without quotes.
    pub(super) fn is_bare_value(&self) -> bool {
        !self.quoted && matches!(self.units.as_slice(), [Unit { token: Token::Value(_), .. }])
    }

    /// Whether the word begins with `name=`, `name+=` or `name[…]=`. Values can be part of the name.
    pub(super) fn is_assignment(&self) -> bool {
        let in_name = |c: &Option<char>| c.is_none_or(|c| c.is_ascii_alphanumeric() || c == '_');
        let mut rest = self.chars().skip_while(in_name).flatten();
        let has_name = self.chars().next().is_some_and(|first| in_name(&first));
        match rest.next() {
            Some('=') => has_name,
            Some('+') => has_name && rest.next() == Some('='),
            Some('[') => self.subscript_end().is_some(),
            _ => false,
        }
    }

    /// Returns where the `]` of `name[…]=` is written.
    pub(super) fn subscript_end(&self) -> Option<usize> {
        let is_sign = |unit: &&Unit| matches!(unit.token, Token::Char('[' | '='));
        self.units.iter().find(is_sign).filter(|unit| unit.token == Token::Char('['))?;
        self.units.windows(2).find_map(|pair| match pair {
            [
                Unit { token: Token::Char(']'), span },
                Unit { token: Token::Char('=' | '+'), .. },
            ] => Some(span.start),
            _ => None,
        })
    }

    /// Returns the text of several words with spaces between them, as `eval` reads it.
    pub(super) fn join(words: &[Self]) -> Vec<Unit> {
        let mut joined: Vec<Unit> = Vec::new();
        for word in words {
            let end = joined.last().map(|last| last.span.end);
            let space = |end| Unit { token: Token::Char(' '), span: Span { start: end, end } };
            joined.extend(end.map(space));
            joined.extend(&word.units);
        }
        joined
    }

    fn chars(&self) -> impl Iterator<Item = Option<char>> {
        self.units.iter().map(|unit| match unit.token {
            Token::Char(c) => Some(c),
            Token::Value(_) | Token::Expansion => None,
        })
    }
}

impl Reader<'_> {
    /// Reads a word, which may be empty. Its values without quotes get the place `bare`.
    pub(super) fn word(&mut self, bare: Place) -> Word {
        let mut word = Word::default();
        loop {
            let last = word.units.last().map(|unit| unit.token);
            match (self.char(0), self.char(1)) {
                (Some('<' | '>'), Some('(')) => {
                    self.expansion(&mut word);
                    self.at += 2;
                    self.substitution();
                }
                (Some('('), _)
                    if matches!(last, Some(Token::Char('=' | '@' | '!' | '+' | '*' | '?'))) =>
                {
                    self.expansion(&mut word);
                    self.at += 1;
                    self.deeper(Self::list);
                }
                (Some(' ' | '\t' | '\n' | ';' | '&' | '|' | '<' | '>' | '(' | ')'), _) => break,
                _ if self.is_at_end() => break,
                _ => self.unquoted(bare, &mut word),
            }
        }
        word
    }

    /// Reads one element of a word outside of quotes.
    pub(super) fn unquoted(&mut self, bare: Place, word: &mut Word) {
        match (self.char(0), self.char(1)) {
            (Some('\''), _) => self.single_quotes(word),
            (Some('$'), Some('\'')) => self.escape_quotes(word),
            (Some('"'), _) => self.double_quotes(word),
            (Some('\\'), _) => self.backslash(bare, word),
            (Some('$'), _) => self.dollar(bare, word),
            (Some('`'), _) => self.backticks(bare, word),
            _ => self.take(bare, word),
        }
    }

    /// Reads one element in double quotes or in a here-document.
    pub(super) fn expanding(&mut self, place: Place, word: &mut Word) {
        match self.char(0) {
            Some('\\') => self.backslash(place, word),
            Some('$') => self.dollar(place, word),
            Some('`') => self.backticks(place, word),
            _ => self.take(place, word),
        }
    }

    pub(super) fn double_quotes(&mut self, word: &mut Word) {
        word.quoted = true;
        self.at += 1;
        while !self.is_at_end() && !self.eat('"') {
            self.expanding(Place::Double, word);
        }
    }

    fn single_quotes(&mut self, word: &mut Word) {
        word.quoted = true;
        self.at += 1;
        let alone = self.char(1) == Some('\'');
        while !self.is_at_end() && !self.eat('\'') {
            self.take_with(Place::Single, word, |slot| slot.alone = alone);
        }
    }

    /// Reads `$'…'`.
    fn escape_quotes(&mut self, word: &mut Word) {
        word.quoted = true;
        self.at += 2;
        let alone = self.char(1) == Some('\'');
        let mut inner = Word::default();
        let mut before_escape = 0;
        while !self.is_at_end() && !self.eat('\'') {
            match (self.char(0), self.token(1)) {
                (Some('\\'), Some(Token::Value(_))) => self.lead("\\", Place::Escapes, &mut inner),
                (Some('\\'), _) => {
                    before_escape = inner.slots.len();
                    self.expansion(&mut inner);
                    self.at += 2;
                }
                // The value could continue an escape such as `\x4`.
                _ => self.take_with(Place::Escapes, &mut inner, |slot| {
                    (slot.fragile, slot.alone) = (true, alone);
                }),
            }
        }
        // Without further escapes, single quotes do the same, also in shells that lack `$'…'`.
        self.slots(&inner).skip(before_escape).for_each(|slot| slot.place = Place::Single);
        word.units.append(&mut inner.units);
        word.slots.append(&mut inner.slots);
    }

    fn backslash(&mut self, place: Place, word: &mut Word) {
        let is_bare = !matches!(place, Place::Double | Place::Document);
        let escapes =
            |c: char| is_bare || "$`\\".contains(c) || (c == '"' && place == Place::Double);
        match self.token(1) {
            Some(Token::Char('\n')) => self.at += 2,
            Some(Token::Value(_)) if is_bare => {
                word.quoted = true;
                self.lead("", place, &mut Word::default());
            }
            Some(Token::Value(_)) => self.lead("\\", place, word),
            Some(Token::Char(c)) if escapes(c) => {
                word.quoted = true;
                word.units.extend(self.escaped());
            }
            _ => self.take(place, word),
        }
    }

    /// Reads a backslash and the unit after it, and returns them as one unit.
    pub(super) fn escaped(&mut self) -> Option<Unit> {
        let (backslash, unit) = (self.units.get(self.at), self.units.get(self.at + 1));
        self.at += 2;
        Some(Unit { span: Span { start: backslash?.span.start, end: unit?.span.end }, ..*unit? })
    }

    /// Reads a `$` or backslash that would change the value after it. It stands for `text`.
    pub(super) fn lead(&mut self, text: &'static str, place: Place, word: &mut Word) {
        if let Some(unit) = self.units.get(self.at) {
            self.found.layout.leads.push((unit.span, text, place));
        }
        self.take(place, word);
    }

    /// Adds the next unit to a word. A value gets a slot with this place.
    pub(super) fn take(&mut self, place: Place, word: &mut Word) {
        self.take_with(place, word, |_| ());
    }

    pub(super) fn take_with(
        &mut self,
        place: Place,
        word: &mut Word,
        adjust: impl FnOnce(&mut Slot),
    ) {
        let Some(unit) = self.units.get(self.at) else { return };
        self.at += 1;
        word.units.push(*unit);
        if let Token::Value(value) = unit.token {
            let mut slot = Slot { value, span: unit.span, place, fragile: false, alone: false };
            adjust(&mut slot);
            word.slots.push(self.found.layout.slots.len());
            self.found.layout.slots.push(slot);
        }
    }

    /// Notes in a word that an expansion begins at the next unit.
    pub(super) fn expansion(&self, word: &mut Word) {
        let unit = self.units.get(self.at);
        word.units.extend(unit.map(|unit| Unit { token: Token::Expansion, span: unit.span }));
    }
}
