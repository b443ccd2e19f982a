//! Finds the `knot` commands in a message, and replaces them for readers who cannot run them.
//!
//! Stored messages, and those of older servers and agents, are plain text. So this reads the text itself.

/// The beginning of a command. The next backtick ends it.
const OPENING: &str = "`knot ";

/// Returns whether a message names a `knot` command.
pub fn names_command(message: &str) -> bool {
    message.contains(OPENING)
}

/// Replaces each command for which `place_of` returns a place in the web interface. `place_of` gets the words after
/// `knot`. If the message names such a command as an alternative to a page, the command is left out.
pub fn replace_commands(message: &str, place_of: impl Fn(&str) -> Option<&'static str>) -> String {
    let (mut rewritten, mut rest) = (String::new(), message);
    while let Some((before, (command, after))) = rest
        .split_once(OPENING)
        .and_then(|(before, quoted)| Some((before, quoted.split_once('`')?)))
    {
        let as_alternative = before
            .strip_suffix(", or with ")
            .or(before.strip_suffix(", or run "))
            .filter(|before| names_page(before));
        match (place_of(command), as_alternative, before.strip_suffix("run ")) {
            (None, _, _) => rewritten.extend([before, OPENING, command, "`"]),
            (Some(_), Some(before), _) => rewritten += before,
            (Some(place), None, Some(before)) => rewritten.extend([before, "use ", place]),
            (Some(place), None, None) => rewritten.extend([before, place]),
        }
        rest = after;
    }
    rewritten + rest
}

/// Returns whether the last clause of a message names a page.
fn names_page(message: &str) -> bool {
    message.rsplit("; ").next().is_some_and(|clause| clause.split(' ').any(|word| word == "page"))
}
