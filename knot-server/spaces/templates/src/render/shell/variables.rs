//! The shell variables that carry the values of a script.

use std::collections::BTreeMap;

/// The beginning of each variable's name.
pub(super) const PREFIX: &str = "_knot_";

/// The variables of one shell process. They are not exported.
#[derive(Debug, Default)]
pub(super) struct Variables {
    numbers: BTreeMap<String, usize>,
    references: usize,
}

impl Variables {
    /// Returns a reference to a variable with this text, without quotes. It fails in a shell that
    /// lacks the variable, for example after `export -f`, instead of standing for nothing.
    pub(super) fn reference(&mut self, text: &str) -> String {
        let next = self.numbers.len() + 1;
        let number = *self.numbers.entry(text.to_owned()).or_insert(next);
        self.references += 1;
        format!("${{{PREFIX}{number}?}}")
    }

    /// Returns how many references were made.
    pub(super) fn references(&self) -> usize {
        self.references
    }

    /// Returns the commands that assign all variables, without a line break; `None` if there are no
    /// variables.
    pub(super) fn assignments(&self) -> Option<String> {
        let assign = |(text, number): (&String, &usize)| {
            let name = format!("{PREFIX}{number}");
            if !text.contains('\n') {
                return format!("{name}={}; ", single_quoted(text));
            }
            // The dot keeps the line breaks at the end, which a command substitution removes.
            let lines: Vec<_> = format!("{text}.").split('\n').map(single_quoted).collect();
            format!("{name}=$(printf '%s\\n' {}); {name}=${{{name}%.}}; ", lines.join(" "))
        };
        (!self.numbers.is_empty()).then(|| self.numbers.iter().map(assign).collect())
    }
}

/// Returns a text as one word in single quotes. It has no `${`, which Nomad would fill in.
pub(super) fn single_quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "'\\''").replace("${", "$''{"))
}
