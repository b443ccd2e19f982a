//! Reads here-documents.

use super::{Reader, words::Word};
use crate::render::shell::layout::{self, Document, Place, Shell, Token, Unit};

/// A here-document whose body begins after the current line.
#[derive(Debug)]
pub(super) struct Pending {
    /// The delimiter as it is written.
    written: Vec<Unit>,
    delimiter: Word,
    strips_tabs: bool,
    /// Whether a shell reads it as its script.
    is_script: bool,
}

impl Pending {
    pub(super) fn set_script(&mut self) {
        self.is_script = true;
    }
}

fn is_value(unit: &Unit) -> bool {
    matches!(unit.token, Token::Value(_))
}

impl Reader<'_> {
    /// Reads what follows `<<`.
    pub(super) fn delimiter(&mut self) {
        let strips_tabs = self.eat('-');
        self.skip_blanks();
        let start = self.at;
        let delimiter = self.word(Place::Word);
        self.slots(&delimiter).for_each(|slot| slot.place = Place::Name);
        let written = self.units.get(start..self.at).unwrap_or_default().to_vec();
        self.pending.push(Pending { written, delimiter, strips_tabs, is_script: false });
    }

    /// Reads a line break, and the here-documents that follow it.
    pub(super) fn line_break(&mut self) {
        self.at += 1;
        for pending in std::mem::take(&mut self.pending) {
            self.document(pending);
        }
    }

    fn document(&mut self, pending: Pending) {
        let (body, terminator) = self.lines(&pending);
        let first = self.found.layout.slots.len();
        let mut text = Word::default();
        self.part(&body).deeper(|reader| {
            while !reader.is_at_end() {
                match pending.delimiter.quoted {
                    true => reader.take(Place::Document, &mut text),
                    false => reader.expanding(Place::Document, &mut text),
                }
            }
        });
        let slots = first..self.found.layout.slots.len();
        let (values, delimiter) =
            (self.values, layout::text(&pending.delimiter.units, self.values));
        let lines = text.units.split(|unit| unit.token == Token::Char('\n'));
        let alone = lines.flat_map(|line| {
            line.iter().filter(|unit| is_value(unit)).map(move |_| line.len() == 1)
        });
        for (slot, alone) in self.slots(&text).zip(alone) {
            slot.alone = alone;
            // dash loses a byte that is not ASCII, if it follows the beginning of the delimiter.
            let is_fragile = |text: &str| delimiter.contains(text) || !text.is_ascii();
            slot.fragile |= values.get(slot.value).is_some_and(|one| is_fragile(&one.text));
        }
        let mut reader = self.part(&terminator);
        while !reader.is_at_end() {
            reader.take(Place::Name, &mut Word::default());
        }
        if pending.is_script {
            self.nested(Shell::New, text.units);
        }
        if pending.delimiter.quoted {
            let (delimiter, backticks) = (pending.written, self.backticks);
            let document = Document { delimiter, body, terminator, slots, backticks };
            self.found.layout.documents.push(document);
        }
    }

    /// Reads the lines of a here-document. Returns its body, and the line that ends it.
    fn lines(&mut self, pending: &Pending) -> (Vec<Unit>, Vec<Unit>) {
        let delimiter = &pending.delimiter.units;
        let expected = layout::text(delimiter, self.values);
        let (mut body, mut is_continued) = (Vec::new(), false);
        while !self.is_at_end() {
            while pending.strips_tabs && !is_continued && self.eat('\t') {}
            let rest = self.units.get(self.at..).unwrap_or_default();
            let line =
                rest.split(|unit| unit.token == Token::Char('\n')).next().unwrap_or_default();
            // A value ends the document only where the author has put one into the delimiter.
            let may_end = line.iter().map(is_value).eq(delimiter.iter().map(is_value));
            if may_end && !is_continued && layout::text(line, self.values) == expected {
                self.at += line.len() + 1;
                return (body, line.to_vec());
            }
            let backslashes = line.iter().rev().take_while(|unit| unit.token == Token::Char('\\'));
            is_continued = !pending.delimiter.quoted && backslashes.count() % 2 == 1;
            body.extend(rest.iter().take(line.len() + 1));
            self.at += line.len() + 1;
        }
        (body, Vec::new())
    }
}
