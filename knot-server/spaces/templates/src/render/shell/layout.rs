//! A script as a sequence of characters and values, and the places that the values stand in.

use std::ops::Range;

use crate::render::parts::Value;

/// An element of a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Token {
    Char(char),
    /// The value with this number.
    Value(usize),
    /// Text that is known only when the script runs, such as that of `$HOME`.
    Expansion,
}

/// A range of the tokens of the outermost script.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Span {
    pub(super) start: usize,
    pub(super) end: usize,
}

/// A token, and where it is written. With its escapes, a character can take several places.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unit {
    pub(super) token: Token,
    pub(super) span: Span,
}

/// Text that replaces one unit, or is inserted before one.
#[derive(Debug)]
pub(super) struct Edit {
    pub(super) span: Span,
    pub(super) text: String,
}

/// How a shell reads the text in some place of a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// Without quotes, and alone as a command.
    Command,
    /// Without quotes, where several words can stand.
    Arguments,
    /// Without quotes, where one word must stand: in an assignment, after `>`, in `[[ ]]`.
    Word,
    /// In double quotes.
    Double,
    /// In single quotes.
    Single,
    /// In `$'…'`, before an escape.
    Escapes,
    /// In a here-document.
    Document,
    Comment,
    /// In arithmetic, where some shells run commands even in the value of a variable.
    Number,
    /// In the name of a variable, a subscript, a delimiter or the `#!` line.
    Name,
}

/// The place of a value.
#[derive(Clone, Debug)]
pub(super) struct Slot {
    pub(super) value: usize,
    pub(super) span: Span,
    pub(super) place: Place,
    /// Whether even a plain value could mean something here: as the rest of a variable's name, as a
    /// pattern, or as the end of a here-document.
    pub(super) fragile: bool,
    /// Whether the value is all of its string, or of its line in a here-document.
    pub(super) alone: bool,
}

/// A here-document with a quoted delimiter.
#[derive(Debug)]
pub(super) struct Document {
    /// The word after `<<`, with its quotes.
    pub(super) delimiter: Vec<Unit>,
    pub(super) body: Vec<Unit>,
    pub(super) terminator: Vec<Unit>,
    /// The positions of its slots.
    pub(super) slots: Range<usize>,
    /// The number of backticks around it.
    pub(super) backticks: usize,
}

/// The shell that reads a nested script.
#[derive(Clone, Copy, Debug)]
pub(super) enum Shell {
    /// The same process, as for `eval`.
    Same,
    /// A new process, which has none of the variables.
    New,
}

/// The structure of a script, as far as it matters for inserting values.
#[derive(Debug, Default)]
pub(super) struct Layout {
    pub(super) slots: Vec<Slot>,
    /// Each `$` or backslash right before a value, with the text that it stands for.
    pub(super) leads: Vec<(Span, &'static str, Place)>,
    pub(super) documents: Vec<Document>,
    /// The nested scripts that contain values, without their outer quotes.
    pub(super) scripts: Vec<(Shell, Vec<Unit>)>,
}

/// Returns the text of units, with values as they are.
pub(super) fn text(units: &[Unit], values: &[Value]) -> String {
    let mut text = String::new();
    for unit in units {
        match unit.token {
            Token::Char(c) => text.push(c),
            Token::Value(at) => text.extend(values.get(at).map(|value| value.text.as_str())),
            Token::Expansion => text.push('$'),
        }
    }
    text
}
