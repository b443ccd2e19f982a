//! Reads a shell script far enough to know the place of each value.
//!
//! It knows the grammar of POSIX, and the additions of bash that change how a word is read. It
//! accepts any text: reporting syntax errors is left to the shell.

mod documents;
mod expansions;
mod words;

use self::{documents::Pending, words::Word};
use super::layout::{self, Layout, Place, Shell, Slot, Token, Unit};
use crate::render::{
    invocation::{self, Script},
    parts::Value,
};

/// Maximum number of substitutions, expansions and parentheses inside each other.
const MAX_DEPTH: usize = 40;
/// The error for a script that exceeds a limit on nesting.
pub(super) const TOO_DEEP: &str =
    "the script is nested too deeply to insert values safely: pass them in `environment`";
/// Words after which a command begins.
const KEYWORDS: [&str; 10] =
    ["if", "then", "elif", "else", "while", "until", "do", "time", "!", "{"];
/// The operators of `[[ ]]` that calculate with their operands.
const COMPARISONS: [&str; 6] = ["-eq", "-ne", "-lt", "-le", "-gt", "-ge"];

/// Returns the layout of a script, with a slot for each value.
///
/// # Errors
/// The script is nested too deeply.
pub(super) fn read(units: &[Unit], values: &[Value]) -> Result<Layout, String> {
    let mut found = Found::default();
    let mut reader = Reader {
        units,
        at: 0,
        values,
        found: &mut found,
        pending: Vec::new(),
        depth: 0,
        backticks: 0,
    };
    for _ in 0..first_line_len(units) {
        reader.take(Place::Name, &mut Word::default());
    }
    reader.commands(false);
    if found.too_deep { Err(TOO_DEEP.to_owned()) } else { Ok(found.layout) }
}

/// Returns the length of a script's `#!` line with its line break; 0 if it has none.
pub(super) fn first_line_len(units: &[Unit]) -> usize {
    let mut tokens = units.iter().map(|unit| unit.token);
    if !tokens.clone().take(2).eq(['#', '!'].map(Token::Char)) {
        return 0;
    }
    tokens.position(|token| token == Token::Char('\n')).map_or(units.len(), |end| end + 1)
}

/// Whether the words are `for NAME`, after which `do` needs no semicolon.
fn is_loop_without_list(words: &[Word]) -> bool {
    matches!(words, [first, _] if first.keyword().as_deref() == Some("for"))
}

#[derive(Default)]
struct Found {
    layout: Layout,
    too_deep: bool,
}

struct Reader<'a> {
    units: &'a [Unit],
    at: usize,
    values: &'a [Value],
    found: &'a mut Found,
    /// The here-documents that begin after this line.
    pending: Vec<Pending>,
    depth: usize,
    /// The number of backticks around the units.
    backticks: usize,
}

impl Reader<'_> {
    /// Reads commands to the end of the script, or past the `)` that closes them.
    fn commands(&mut self, in_parentheses: bool) {
        // The words of the current command, without its assignments and redirections.
        let mut words: Vec<Word> = Vec::new();
        loop {
            self.skip_blanks();
            match (self.char(0), self.char(1)) {
                _ if self.is_at_end() => return self.end_command(&mut words),
                (Some('#'), _) => self.comment(),
                (Some('\n'), _) => {
                    self.end_command(&mut words);
                    self.line_break();
                }
                (Some(';'), Some(';' | '&' | '|')) => {
                    self.end_command(&mut words);
                    while self.eat(';') || self.eat('&') || self.eat('|') {}
                    self.patterns();
                }
                (Some('<' | '>'), next) if next != Some('(') => self.redirection(),
                (Some('&'), Some('>')) => self.redirection(),
                (Some(end @ (';' | '&' | '|' | ')')), _) => {
                    self.at += 1;
                    self.end_command(&mut words);
                    if end == ')' && in_parentheses {
                        return;
                    }
                }
                (Some('('), _) => self.parenthesis(&mut words),
                _ => self.command_word(&mut words),
            }
        }
    }

    /// Reads what begins with `(`: arithmetic, a subshell, or the parentheses of a function.
    fn parenthesis(&mut self, words: &mut Vec<Word>) {
        self.at += 1;
        if self.char(0) == Some('(') {
            words.clear();
            return self.arithmetic('(', ')');
        }
        self.skip_blanks();
        if self.eat(')') {
            words.clear();
        } else if words.is_empty() {
            self.deeper(|reader| reader.commands(true));
        } else {
            self.deeper(Self::list);
        }
    }

    fn command_word(&mut self, words: &mut Vec<Word>) {
        let word = self.word(Place::Arguments);
        if word.is_assignment() {
            self.narrow(&word);
            if words.is_empty() {
                return self.subscript(&word);
            }
        }
        let is_redirected = matches!(self.char(0), Some('<' | '>'));
        if is_redirected {
            // A number would name the file descriptor.
            self.slots(&word).for_each(|slot| slot.fragile = true);
        }
        match word.keyword().as_deref() {
            Some(number) if is_redirected && number.parse::<u8>().is_ok() => {}
            Some("do") if is_loop_without_list(words) => words.clear(),
            _ if !words.is_empty() => words.push(word),
            Some(keyword) if KEYWORDS.contains(&keyword) => {}
            Some("function") => {
                self.skip_blanks();
                self.word(Place::Word);
            }
            Some("case") => {
                self.skip_blanks();
                self.word(Place::Word);
                self.skip_lines();
                self.word(Place::Word);
                self.patterns();
            }
            Some("[[") => self.test(),
            _ => words.push(word),
        }
    }

    /// Corrects the places that depend on the complete command, and records the scripts in it.
    fn end_command(&mut self, words: &mut Vec<Word>) {
        let words = std::mem::take(words);
        let texts: Vec<_> =
            words.iter().map(|word| layout::text(&word.units, self.values)).collect();
        match (words.as_slice(), texts.first().map(String::as_str)) {
            ([word], _) if word.is_bare_value() => {
                self.slots(word).for_each(|slot| slot.place = Place::Command);
            }
            ([_, rest @ ..], Some("let")) => rest.iter().for_each(|word| self.calculate(word)),
            ([_, rest @ ..], Some("declare" | "typeset" | "local"))
                if texts.iter().any(|text| text.starts_with('-') && text.contains('i')) =>
            {
                rest.iter().for_each(|word| self.calculate(word));
            }
            ([_, rest @ ..], Some("eval")) => self.nested(Shell::Same, Word::join(rest)),
            ([_, action, ..], Some("trap")) => self.nested(Shell::Same, action.units.clone()),
            _ => match invocation::script(&texts) {
                Some(Script::Word(at)) => {
                    let units = words.get(at).map(|word| word.units.clone());
                    self.nested(Shell::New, units.unwrap_or_default());
                }
                Some(Script::Input) => self.pending.iter_mut().for_each(Pending::set_script),
                None => {}
            },
        }
    }

    /// Records a nested script if it contains values. A value that is all of it is code on purpose.
    fn nested(&mut self, shell: Shell, units: Vec<Unit>) {
        if units.len() > 1 && units.iter().any(|unit| matches!(unit.token, Token::Value(_))) {
            self.found.layout.scripts.push((shell, units));
        }
    }

    fn redirection(&mut self) {
        let is_document = self.char(0) == Some('<') && self.char(1) == Some('<');
        if is_document && self.char(2) != Some('<') {
            self.at += 2;
            return self.delimiter();
        }
        self.eat('&');
        while self.eat('<') || self.eat('>') {}
        let _ = self.eat('&') || self.eat('|');
        self.skip_blanks();
        self.word(Place::Word);
    }

    /// Reads the patterns of one branch of `case`, or its `esac`.
    fn patterns(&mut self) {
        self.skip_lines();
        self.eat('(');
        loop {
            self.skip_blanks();
            let word = self.word(Place::Word);
            self.slots(&word).for_each(|slot| slot.fragile = true);
            self.skip_blanks();
            if word.keyword().as_deref() == Some("esac") || self.eat(')') || !self.eat('|') {
                return;
            }
        }
    }

    /// Reads the rest of `[[ … ]]`.
    fn test(&mut self) {
        let (mut previous, mut is_operand) = (Word::default(), false);
        loop {
            self.skip_lines();
            match self.char(0) {
                None if self.is_at_end() => return,
                Some(';') => return,
                Some('&' | '|' | '(' | ')' | '<' | '>') => self.at += 1,
                _ => {
                    let word = self.word(Place::Word);
                    let keyword = word.keyword().unwrap_or_default();
                    if keyword == "]]" {
                        return;
                    }
                    if is_operand {
                        self.calculate(&word);
                    }
                    is_operand = COMPARISONS.contains(&keyword.as_str());
                    if is_operand {
                        self.calculate(&previous);
                    }
                    previous = word;
                }
            }
        }
    }

    /// Reads the words of an array or of an extended pattern, and the `)` after them.
    fn list(&mut self) {
        loop {
            self.skip_lines();
            match self.char(0) {
                _ if self.is_at_end() || self.eat(')') => return,
                Some('(') => {
                    self.at += 1;
                    self.deeper(Self::list);
                }
                Some(';' | '&' | '|' | '<' | '>') => self.at += 1,
                _ => {
                    let word = self.word(Place::Arguments);
                    if word.is_assignment() {
                        self.narrow(&word);
                        self.subscript(&word);
                    }
                }
            }
        }
    }

    fn comment(&mut self) {
        while !self.is_at_end() && self.char(0) != Some('\n') {
            self.take(Place::Comment, &mut Word::default());
        }
    }

    fn skip_blanks(&mut self) {
        loop {
            match (self.char(0), self.char(1)) {
                (Some(' ' | '\t'), _) => self.at += 1,
                (Some('\\'), Some('\n')) => self.at += 2,
                _ => return,
            }
        }
    }

    /// Skips blanks, comments and line breaks.
    fn skip_lines(&mut self) {
        loop {
            self.skip_blanks();
            match self.char(0) {
                Some('#') => self.comment(),
                Some('\n') => self.line_break(),
                _ => return,
            }
        }
    }

    /// Returns the slots of the values that are part of a word's text.
    fn slots<'s>(&'s mut self, word: &'s Word) -> impl Iterator<Item = &'s mut Slot> {
        let first = word.slots.first().copied().unwrap_or_default();
        let end = word.slots.last().map_or(0, |last| last + 1);
        let slots = self.found.layout.slots.iter_mut().enumerate().take(end).skip(first);
        slots.filter(move |(at, _)| word.slots.binary_search(at).is_ok()).map(|(_, slot)| slot)
    }

    /// Keeps the values of a word from being split.
    fn narrow(&mut self, word: &Word) {
        let splitting = self.slots(word).filter(|slot| slot.place == Place::Arguments);
        splitting.for_each(|slot| slot.place = Place::Word);
    }

    fn calculate(&mut self, word: &Word) {
        self.slots(word).for_each(|slot| slot.place = Place::Number);
    }

    /// Corrects the places of the values in the brackets of `name[…]=`.
    fn subscript(&mut self, assignment: &Word) {
        let Some(end) = assignment.subscript_end() else { return };
        let inside = self.slots(assignment).filter(|slot| slot.span.start < end);
        inside.for_each(|slot| slot.place = Place::Name);
    }

    /// Reads something that can contain itself.
    fn deeper(&mut self, read: impl FnOnce(&mut Self)) {
        if self.depth >= MAX_DEPTH {
            self.found.too_deep = true;
            self.at = self.units.len();
            return;
        }
        self.depth += 1;
        read(self);
        self.depth -= 1;
    }

    /// Returns a reader for a part of the script that a shell reads on its own.
    fn part<'p>(&'p mut self, units: &'p [Unit]) -> Reader<'p> {
        let Self { values, depth, backticks, .. } = *self;
        Reader { units, at: 0, values, found: self.found, pending: Vec::new(), depth, backticks }
    }

    fn token(&self, ahead: usize) -> Option<Token> {
        self.units.get(self.at + ahead).map(|unit| unit.token)
    }

    fn char(&self, ahead: usize) -> Option<char> {
        match self.token(ahead)? {
            Token::Char(c) => Some(c),
            Token::Value(_) | Token::Expansion => None,
        }
    }

    fn eat(&mut self, expected: char) -> bool {
        let found = self.char(0) == Some(expected);
        self.at += usize::from(found);
        found
    }

    fn is_at_end(&self) -> bool {
        self.at >= self.units.len()
    }
}
