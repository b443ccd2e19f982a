//! Reads a `command` that is given as a string. A plain one is split into words, so it needs no shell
//! in the image. One with the syntax of a shell becomes the script of `sh -c`.

use knot_input::lookalike;

use super::{command::split_command, invocation};

/// First words that only a shell understands.
const BUILT_INS: [&str; 14] = [
    "cd", "exec", "export", "source", ".", "set", "umask", "ulimit", "eval", "trap", "if", "for",
    "while", "until",
];

/// Returns the program and the arguments for a command line.
///
/// It becomes a script if it has `&&`, `|`, `;`, a redirection, `$NAME` or `~/`, or begins with an
/// assignment or a built-in such as `cd`. So do several lines, unless each further one begins with
/// a dash.
///
/// # Errors
/// A quote is not closed, or only looks like one. The message is for the template's author.
pub fn parse_command(text: &str) -> Result<Vec<String>, String> {
    if text.starts_with("#!") {
        return Err(
            "a command has no `#!` line: name its shell, as in [bash, -c, SCRIPT]".to_owned()
        );
    }
    let line = Line::read(text)?;
    let words = split_command(&line.joined).ok_or("missing closing quote in the command")?;
    let is_assignment = |word: &str| word.split_once('=').is_some_and(|(name, _)| is_name(name));
    let begins = words.first().is_some_and(|first| {
        BUILT_INS.contains(&first.as_str()) || is_assignment(first) || first.starts_with(['(', '{'])
    });
    // If the command starts a shell itself, that one replaces the variables in its script.
    let expands = line.has_quoted_variable && invocation::script(&words).is_none();
    if line.has_syntax || begins || expands {
        return Ok(["sh", "-c", text.trim_end_matches('\n')].map(str::to_owned).to_vec());
    }
    Ok(words)
}

fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| !first.is_ascii_digit())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// The findings about a command line.
#[derive(Default)]
struct Line {
    /// The text without the backslashes that continue a line.
    joined: String,
    /// Whether it has an operator, a variable or a second command outside quotes.
    has_syntax: bool,
    /// Whether it has an argument such as `"$HOME/app"`. Quoted code of other languages has
    /// dollar signs too, but also spaces or lower-case names.
    has_quoted_variable: bool,
}

impl Line {
    fn read(text: &str) -> Result<Self, String> {
        let (mut line, mut rest, mut word) = (Self::default(), text, String::new());
        let (mut has_words, mut is_new_line) = (false, false);
        while let Some(first) = rest.chars().next() {
            let (token, after) = rest.split_at(token_len(rest, word.is_empty()));
            rest = after;
            if token == "\\\n" {
                continue;
            }
            line.joined.push_str(token);
            if matches!(first, ' ' | '\t' | '\n') || (first == '#' && word.is_empty()) {
                is_new_line |= first == '\n' && has_words;
                word.clear();
                continue;
            }
            let is_false_quote = word.is_empty() && lookalike::is_curly_quote(first);
            if let Some(found) =
                lookalike::find(token).filter(|_| is_false_quote || first.is_whitespace())
            {
                return Err(format!("the command has {found}"));
            }
            let ends_word = rest.chars().next().is_none_or(char::is_whitespace);
            line.has_syntax |= match token {
                // A line that begins with an option continues the one before.
                _ if is_new_line && first != '-' => true,
                "&" | ";" | "|" => !word.contains("://") || ends_word,
                "<" | ">" | "`" => true,
                "$" => rest.starts_with(|c: char| c.is_ascii_alphabetic() || "_{(".contains(c)),
                "~" => word.is_empty() && (ends_word || rest.starts_with('/')),
                _ => false,
            };
            line.has_quoted_variable |= first == '"' && is_argument_with_variable(token);
            word.push_str(token);
            (has_words, is_new_line) = (true, false);
        }
        Ok(line)
    }
}

fn is_argument_with_variable(quoted: &str) -> bool {
    let is_variable = |(at, _): (usize, &str)| {
        let (before, name) = quoted.split_at(at);
        let name = name.trim_start_matches('$');
        let name = name.strip_prefix('{').unwrap_or(name);
        !before.ends_with('\\') && name.starts_with(|first: char| first.is_ascii_uppercase())
    };
    !quoted.contains(' ') && quoted.match_indices('$').any(is_variable)
}

/// Returns the length of the first token: an expression, a quoted string, a comment, an escaped
/// character or a plain one. One that is not closed takes the rest.
fn token_len(text: &str, begins_word: bool) -> usize {
    let mut characters = text.char_indices();
    let first = characters.next().map(|(_, first)| first);
    let last = match first {
        Some('$') if text.starts_with("${{") => {
            return text.find("}}").map_or(text.len(), |at| at + 2);
        }
        Some('#') if begins_word => return text.find('\n').unwrap_or(text.len()),
        Some('\\') => characters.next(),
        Some('\'') => characters.find(|(_, c)| *c == '\''),
        Some('"') => {
            let mut is_escaped = false;
            characters.find(|(_, c)| {
                let ends = *c == '"' && !is_escaped;
                is_escaped = *c == '\\' && !is_escaped;
                ends
            })
        }
        _ => first.map(|first| (0, first)),
    };
    last.map_or(text.len(), |(at, last)| at + last.len_utf8())
}

#[cfg(test)]
mod tests {
    use super::parse_command;

    #[test]
    fn a_command_with_the_syntax_of_a_shell_runs_in_one() {
        for text in [
            "cd /tmp && serve",
            "a; b",
            "a|b",
            "a 2>&1",
            "a &",
            "echo a\n# b\necho b",
            "serve --port $PORT",
            "serve \"${HOME}/app\"",
            "~/bin/serve",
            "A=b serve",
            "exec serve ${{ .var.a | quote }}",
        ] {
            assert_eq!(parse_command(text).unwrap(), ["sh", "-c", text]);
        }
    }

    #[test]
    fn a_plain_command_is_split() {
        for (text, words) in [
            ("sh -c \"a && echo $B\"", &["sh", "-c", "a && echo $B"][..]),
            ("awk \"{print $NF}\" '$A;'", &["awk", "{print $NF}", "$A;"]),
            ("# it's one\nserve \\\n  a\n  --b # c; d\n", &["serve", "a", "--b"]),
            (
                "get http://a?b&c * print(1) \\; a~",
                &["get", "http://a?b&c", "*", "print(1)", ";", "a~"],
            ),
            ("serve ${{ .var.a | lower }}", &["serve", "${{ .var.a | lower }}"]),
        ] {
            assert_eq!(parse_command(text).unwrap(), words);
        }
    }

    #[test]
    fn false_quotes_and_spaces_are_named() {
        for (text, cause) in
            [("sh -c “a b”", "curly"), ("a\u{a0}b", "no-break"), ("a 'b", "closing")]
        {
            assert!(parse_command(text).unwrap_err().contains(cause), "{text}");
        }
    }
}
