//! Splits the `command` of a Compose file into words. No shell is involved.

/// The words of a command.
pub(crate) struct Words {
    pub(crate) words: Vec<String>,
    /// Whether an operator of the shell, such as `&&`, ended the command early.
    pub(crate) is_cut: bool,
}

/// Splits a text as Compose does, or returns why that is not possible. The reason quotes no text.
pub(crate) fn split(text: &str) -> Result<Words, &'static str> {
    let (mut words, mut word) = (Vec::new(), None::<String>);
    // The character that ends the current quote or substitution.
    let (mut rest, mut end, mut is_cut) = (text.chars(), None, false);
    while let Some(next) = rest.next() {
        let kept = match (next, end) {
            ('\\', _) if end != Some('\'') => {
                match rest.next().ok_or("it ends with a backslash: remove that")? {
                    'n' => Some('\n'),
                    't' => Some('\t'),
                    escaped => Some(escaped),
                }
            }
            // A substitution stays as it is written.
            ('`' | ')', _) if end.take_if(|end| *end == next).is_some() => Some(next),
            ('"' | '\'', _) if end.take_if(|end| *end == next).is_some() => None,
            ('(', None) if word.as_ref().is_some_and(|word| word.ends_with('$')) => {
                end = Some(')');
                Some(next)
            }
            ('(', None | Some(')')) | (')', None) => {
                return Err(
                    "it has a parenthesis outside quotes: put the command into `sh -c '…'`",
                );
            }
            (_, Some(_)) => Some(next),
            ('"' | '\'' | '`', None) => {
                end = Some(next);
                (next == '`').then_some(next)
            }
            (' ' | '\t' | '\r' | '\n', None) => {
                words.extend(word.take());
                continue;
            }
            (';' | '&' | '|' | '<' | '>', None) => {
                // The number of a file descriptor belongs to the operator.
                word.take_if(|word| next == '>' && word.bytes().all(|c| c.is_ascii_digit()));
                is_cut = next != ';' || !rest.as_str().trim().is_empty();
                break;
            }
            (_, None) => Some(next),
        };
        word.get_or_insert_default().extend(kept);
    }
    if end.is_some() {
        return Err("it has a quote that is not closed: close it");
    }
    words.extend(word);
    Ok(Words { words, is_cut })
}
