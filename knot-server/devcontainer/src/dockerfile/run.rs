//! Rewrites the forms of `RUN` that only BuildKit knows, as far as the result stays the same.

use std::str::Lines;

use crate::report::quote;

/// Maximum number of instructions that are searched for here-documents. Each search can read the whole file.
const MAX_DOCUMENTS: usize = 200;

/// Turns each `RUN` with here-documents into one line. Empty lines keep the numbers of the later ones.
pub(super) fn inline_documents(text: &str) -> String {
    let (mut lines, mut rewritten) = (text.lines(), String::new());
    let mut attempts = 0..MAX_DOCUMENTS;
    while let Some(first) = lines.next() {
        let is_code = |line: &str| line.trim_start().starts_with(|first| first != '#');
        let (mut original, mut line) = (vec![first], first.to_owned());
        while let Some(end) =
            line.trim_end().strip_suffix('\\').filter(|_| is_code(first)).map(str::len)
        {
            let Some(next) = lines.next() else { break };
            original.push(next);
            if is_code(next) {
                line.replace_range(end.., next);
            }
        }
        let mut rest = lines.clone();
        let may_have_one = line.contains("<<") && attempts.next().is_some();
        match may_have_one.then(|| inline(&line, &mut rest)).flatten() {
            Some((line, taken)) => {
                rewritten.extend([line, "\n".repeat(original.len() + taken)]);
                lines = rest;
            }
            None => rewritten.extend(original.into_iter().flat_map(|line| [line, "\n"])),
        }
    }
    rewritten
}

/// Returns the line for a `RUN` with here-documents, and how many of the following lines they have.
fn inline(line: &str, lines: &mut Lines<'_>) -> Option<(String, usize)> {
    let (keyword, arguments) = first_word(line);
    let (flags, command) = split_flags(arguments);
    let mut markers = command.split_whitespace().filter_map(marker).peekable();
    markers.peek().filter(|_| keyword.eq_ignore_ascii_case("RUN") && !command.starts_with('['))?;
    // A document without a command is the script itself.
    let is_script = first_word(command).1.is_empty();
    let (mut script, mut taken) = (if is_script { Vec::new() } else { vec![command] }, 0);
    for (name, strips_tabs) in markers {
        loop {
            let line = lines.next()?;
            let line = if strips_tabs { line.trim_start_matches('\t') } else { line };
            taken += 1;
            script.extend((line != name || !is_script).then_some(line));
            if line == name {
                break;
            }
        }
    }
    let script = Some(script.join("\n")).filter(|script| !script.starts_with("#!"))?;
    Some((format!(r#"RUN {} eval "$(printf '{}')""#, flags.join(" "), escape(&script)), taken))
}

/// Reads a word like `<<EOF` or `<<-'EOF'`. Returns the name, and whether tabs before lines are removed.
fn marker(word: &str) -> Option<(&str, bool)> {
    let word = word.trim_start_matches(|c: char| c.is_ascii_digit()).strip_prefix("<<")?;
    let name = word.strip_prefix('-').unwrap_or(word).trim_matches(['"', '\'']);
    let is_name = name.starts_with(char::is_alphabetic) && !name.contains(['<', ')']);
    is_name.then_some((name, word.starts_with('-')))
}

/// Returns an instruction for the classic builder, and the mounts that it lacks.
pub(super) fn without_mounts(line: &str) -> Result<(String, Vec<String>), String> {
    let (flags, command) = split_flags(first_word(line).1);
    if let Some(flag) = flags.iter().find(|flag| !is_scratch_mount(flag)) {
        return Err(needs_buildkit(&format!(
            "RUN {}",
            quote(flag.split('=').next().unwrap_or(flag))
        )));
    }
    Ok((format!("RUN {command}"), flags.into_iter().map(str::to_owned).collect()))
}

pub(super) fn needs_buildkit(what: &str) -> String {
    format!(
        "{what} needs BuildKit, and knot uses the classic builder; do without it, or name a prebuilt image"
    )
}

/// Returns the flags at the beginning of an instruction's arguments, and the rest.
fn split_flags(mut arguments: &str) -> (Vec<&str>, &str) {
    let mut flags = Vec::new();
    while arguments.starts_with("--") {
        let (flag, rest) = first_word(arguments);
        flags.push(flag);
        arguments = rest;
    }
    (flags, arguments)
}

/// Returns the first word of a text, and the rest without white space before it.
fn first_word(text: &str) -> (&str, &str) {
    let text = text.trim_start();
    text.split_once(char::is_whitespace)
        .map_or((text, ""), |(word, rest)| (word, rest.trim_start()))
}

/// Returns whether a flag mounts a directory that may just as well begin empty.
fn is_scratch_mount(flag: &str) -> bool {
    let Some(options) = flag.strip_prefix("--mount=") else { return false };
    let mut options = options.split(',');
    options.clone().any(|option| matches!(option, "type=cache" | "type=tmpfs"))
        && !options.any(|option| option.starts_with("from="))
}

/// Returns a format with which `printf` prints a script. It has one line, and no quote.
fn escape(script: &str) -> String {
    let escaped = script.bytes().enumerate().map(|(index, byte)| match byte {
        b'-' if index > 0 => "-".to_owned(),
        _ if byte.is_ascii_alphanumeric() || b" ./=_:,".contains(&byte) => {
            char::from(byte).to_string()
        }
        _ => format!("\\{byte:03o}"),
    });
    escaped.collect()
}
