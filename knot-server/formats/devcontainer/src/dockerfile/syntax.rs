//! Splits a Dockerfile into instructions, by the rules of BuildKit.

use super::words;
use crate::report::{Error, quote};

/// Maximum number of instructions.
const MAX_INSTRUCTIONS: usize = 5_000;

const KEYWORDS: &str = "ADD ARG CMD COPY ENTRYPOINT ENV EXPOSE FROM HEALTHCHECK LABEL MAINTAINER \
                        RUN SHELL STOPSIGNAL USER VOLUME WORKDIR";

pub(super) struct Syntax {
    /// The character that continues a line, and escapes others.
    pub(super) escape: char,
    /// The image that `# syntax=` names.
    pub(super) frontend: Option<String>,
    pub(super) instructions: Vec<Instruction>,
}

pub(super) struct Instruction {
    /// The number of its first line, starting at 1.
    pub(super) line: usize,
    /// Whether `ONBUILD` comes before the keyword.
    pub(super) is_trigger: bool,
    /// The keyword in upper case.
    pub(super) keyword: &'static str,
    /// The names and values of its flags. The values keep their quotes.
    pub(super) flags: Vec<(String, String)>,
    /// All that follows the flags, in one line.
    pub(super) arguments: String,
    pub(super) documents: Vec<Document>,
}

/// A here-document.
pub(super) struct Document {
    pub(super) name: String,
    pub(super) content: String,
    /// Whether the name has no quotes, so that variables in the content count.
    pub(super) expands: bool,
}

/// The beginning of a here-document, such as `<<-'EOF'`.
struct Marker<'a> {
    name: &'a str,
    strips_tabs: bool,
}

impl Syntax {
    pub(super) fn parse(path: &str, text: &str) -> Result<Self, Error> {
        if let Some(offset) = text.find(['\0', '\r']) {
            let why = "the line has a NUL or a carriage return: remove it";
            return Err(Error::at(path, knot_input::text::line_at(text, offset).0, why));
        }
        let invalid = |line, why: &str| {
            Error::syntax(path, text, line, &format!("invalid Dockerfile: {why}"))
        };
        let mut syntax = Self { escape: '\\', frontend: None, instructions: Vec::new() };
        for (number, (name, value)) in (1..).zip(text.lines().map_while(directive)) {
            match (&*name, value) {
                ("escape", "\\") | ("check", _) => {}
                ("escape", "`") => syntax.escape = '`',
                ("escape", _) => return Err(invalid(number, "expected \\ or ` as escape")),
                ("syntax", _) => syntax.frontend = Some(value.to_owned()),
                _ => break,
            }
        }
        let mut lines = (1..).zip(text.lines());
        while let Some((number, first)) = lines.find(|(_, line)| is_code(line)) {
            let mut rest = lines.by_ref().map(|(_, line)| line);
            let line = logical_line(first, &mut rest, syntax.escape);
            let instruction = Instruction::parse(number, &line, &mut rest, syntax.escape);
            syntax.instructions.push(instruction.map_err(|why| invalid(number, &why))?);
            if syntax.instructions.len() > MAX_INSTRUCTIONS {
                let why = format!("too long: expected at most {MAX_INSTRUCTIONS} instructions");
                return Err(Error::new(path, &why));
            }
        }
        Ok(syntax)
    }
}

impl Instruction {
    /// Reads a logical line, and takes its here-documents from the `following` lines.
    fn parse<'a>(
        number: usize,
        line: &str,
        following: &mut impl Iterator<Item = &'a str>,
        escape: char,
    ) -> Result<Self, String> {
        let (mut word, mut rest) = words::first(line, escape);
        let is_trigger = word.eq_ignore_ascii_case("ONBUILD");
        if is_trigger {
            (word, rest) = words::first(rest, escape);
        }
        let keyword = KEYWORDS.split(' ').find(|keyword| keyword.eq_ignore_ascii_case(word));
        let keyword = keyword.filter(|keyword| !is_trigger || *keyword != "FROM");
        let keyword =
            keyword.ok_or_else(|| format!("unknown instruction `{}`; correct it", quote(word)))?;
        let mut flags = Vec::new();
        while let Some(flag) = rest.strip_prefix("--") {
            if flag.starts_with(char::is_whitespace) {
                rest = flag.trim_start();
                break;
            }
            (word, rest) = words::first(flag, escape);
            let (name, value) = word.split_once('=').unwrap_or((word, ""));
            flags.push((name.to_owned(), value.to_owned()));
        }
        let mut documents = Vec::new();
        if ["ADD", "COPY", "RUN"].contains(&keyword) && json_list(rest).is_none() {
            for marker in split_markers(rest, escape).0 {
                documents.push(marker.read(following)?);
            }
        }
        Ok(Self { line: number, is_trigger, keyword, flags, arguments: rest.to_owned(), documents })
    }

    /// Returns the arguments, if they are a list of strings in JSON.
    pub(super) fn json(&self) -> Option<Vec<String>> {
        json_list(&self.arguments)
    }

    /// Returns the elements of the list, or else the words that do not begin a here-document.
    pub(super) fn list(&self, escape: char) -> Vec<String> {
        let words = || split_markers(&self.arguments, escape).1.into_iter().map(str::to_owned);
        self.json().unwrap_or_else(|| words().collect())
    }
}

impl Marker<'_> {
    fn read<'a>(&self, lines: &mut impl Iterator<Item = &'a str>) -> Result<Document, String> {
        let (name, mut content) = (self.name.replace(['"', '\'', '\\'], ""), String::new());
        for line in lines {
            let line = if self.strips_tabs { line.trim_start_matches('\t') } else { line };
            if line == name {
                return Ok(Document { name, content, expands: !self.name.contains(['"', '\'']) });
            }
            content.extend([line, "\n"]);
        }
        let is_padded = content.lines().any(|line| line.trim() == name);
        let remedy = if is_padded { "remove the white space around" } else { "add the line" };
        Err(format!("the here-document has no end; {remedy} `{}`", quote(&name)))
    }
}

/// Reads a line like `# escape=\`. Returns the name in lower case, and the value.
fn directive(line: &str) -> Option<(String, &str)> {
    let (name, value) = line.trim_start().strip_prefix('#')?.split_once('=')?;
    Some((name.trim().to_ascii_lowercase(), value.trim()))
}

fn is_code(line: &str) -> bool {
    line.trim_start().starts_with(|first| first != '#')
}

/// Joins a line with those that continue it.
fn logical_line<'a>(
    first: &'a str,
    following: &mut impl Iterator<Item = &'a str>,
    escape: char,
) -> String {
    let mut joined = String::new();
    for line in std::iter::once(first).chain(following.filter(|line| is_code(line))) {
        let continued = line.trim_end_matches([' ', '\t']).strip_suffix(escape);
        let continued = continued.filter(|line| !line.ends_with(escape));
        joined.push_str(continued.unwrap_or(line));
        if continued.is_none() {
            break;
        }
    }
    joined.trim().to_owned()
}

fn json_list(text: &str) -> Option<Vec<String>> {
    serde_json::from_str(text).ok()
}

/// Returns the words that begin here-documents, and the other words.
fn split_markers(text: &str, escape: char) -> (Vec<Marker<'_>>, Vec<&str>) {
    let (mut markers, mut others) = (Vec::new(), Vec::new());
    let mut words = words::split(text, escape).into_iter().peekable();
    // A shift, as in `$((1 << 2))`, does not begin a here-document.
    let is_name = |name: &&str| !name.is_empty() && !name.contains(['<', ')']);
    let is_text = |name: &&str| !name.starts_with(|c: char| c.is_ascii_digit() || c == '$');
    while let Some(word) = words.next() {
        let rest = word.trim_start_matches(|c: char| c.is_ascii_digit()).strip_prefix("<<");
        let marker = rest.and_then(|rest| {
            let name = match rest.strip_prefix('-').unwrap_or(rest) {
                "" => words.next_if(|name| is_name(name) && is_text(name)),
                name => Some(name).filter(is_name),
            };
            Some(Marker { name: name?, strips_tabs: rest.starts_with('-') })
        });
        others.extend(marker.is_none().then_some(word));
        markers.extend(marker);
    }
    (markers, others)
}
