//! Reads the commands at the beginning of a push, and the report at its end. These are pure functions.
//!
//! The grammar is that of gitprotocol-pack(5), without signed pushes. A git host must not find a command that
//! this module has missed, so everything unusual is an error.

use knot_input::repository::reference;

/// Maximum number of lines before the pack.
const MAX_LINES: usize = 256;
/// Maximum length of such a line, in bytes.
const MAX_LINE: usize = 1_000;
/// The packet that ends a list.
const FLUSH: &str = "0000";
/// The capabilities that have no effect beyond the named refs. `push-options` is not among them: on some hosts,
/// an option merges a branch, or makes a repository public.
const HARMLESS: [&str; 8] = [
    "agent",
    "atomic",
    "object-format",
    "quiet",
    "report-status",
    "report-status-v2",
    "session-id",
    "side-band-64k",
];

/// The commands of a push. There are none in the request with which git probes a host before a large push.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Push {
    pub(super) commands: Vec<Command>,
    capabilities: Vec<String>,
}

/// The change of one ref.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Command {
    pub(super) old: String,
    pub(super) new: String,
    pub(super) name: String,
}

/// The bytes are not a plain push of a limited size.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Malformed;

/// Returns whether a text is the name of a branch, or the beginning of one followed by `*`.
pub fn is_pattern(text: &str) -> bool {
    let example =
        text.strip_suffix('*').map_or_else(|| text.to_owned(), |start| format!("{start}x"));
    is_branch(&example)
}

/// Returns whether a [pattern](is_pattern) covers a branch.
pub fn matches_pattern(branch: &str, pattern: &str) -> bool {
    pattern.strip_suffix('*').map_or(branch == pattern, |start| branch.starts_with(start))
}

/// git could take a branch with a name such as `refs/tags/v1` for that other ref.
fn is_branch(name: &str) -> bool {
    name != "HEAD" && !name.starts_with("refs/") && reference(name).is_ok_and(|valid| valid == name)
}

impl Push {
    /// Reads the bytes that have arrived so far. Returns `None` if the commands are incomplete.
    pub(super) fn parse(mut bytes: &[u8]) -> Result<Option<Self>, Malformed> {
        let mut lines = Vec::new();
        while !bytes.starts_with(FLUSH.as_bytes()) {
            let Some(line) = take_packet(&mut bytes)? else { return Ok(None) };
            if line.len() > MAX_LINE || lines.len() == MAX_LINES {
                return Err(Malformed);
            }
            lines.push(line);
        }
        let mut push = Self::default();
        lines.into_iter().try_for_each(|line| push.add(line)).ok_or(Malformed)?;
        Ok(Some(push))
    }

    fn add(&mut self, line: &[u8]) -> Option<()> {
        let mut line = str::from_utf8(line.strip_suffix(b"\n").unwrap_or(line)).ok()?;
        if self.commands.is_empty() {
            if line.strip_prefix("shallow ").is_some_and(is_id) {
                return Some(());
            }
            let (command, list) = line.split_once('\0')?;
            if !list.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic()) {
                return None;
            }
            self.capabilities.extend(list.split_whitespace().map(str::to_owned));
            line = command;
        }
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let [old, new, name] = <[String; 3]>::try_from(words).ok()?;
        let is_valid = is_id(&old)
            && is_id(&new)
            && old.len() == new.len()
            && !name.contains(char::is_control)
            && self.commands.iter().all(|other| other.name != name);
        is_valid.then(|| self.commands.push(Command { old, new, name }))
    }

    /// Returns why the complete push is refused, if only the branches in `patterns` may change.
    pub(super) fn obstacle(&self, patterns: &[String]) -> Option<String> {
        let is_allowed = |branch: &str| {
            is_branch(branch) && patterns.iter().any(|pattern| matches_pattern(branch, pattern))
        };
        let mut branches = self.commands.iter().map(|one| one.name.strip_prefix("refs/heads/"));
        if !branches.all(|branch| branch.is_some_and(is_allowed)) {
            let allowed = patterns.join(", ");
            return Some(format!(
                "this space may push only to the branches {allowed}; nothing was pushed"
            ));
        }
        let mut names = self.capabilities.iter().filter_map(|one| one.split('=').next());
        let unknown = names.find(|name| !HARMLESS.contains(name))?;
        Some(format!("the git gate does not accept {unknown}: push without it"))
    }

    /// Returns the report with which git shows a reason next to each ref.
    pub(super) fn rejection(&self, why: &str) -> String {
        let lines =
            self.commands.iter().map(|one| packet(&format!("ng {} knot: {why}\n", one.name)));
        let report = [packet("unpack ok\n")].into_iter().chain(lines).chain([FLUSH.to_owned()]);
        match self.has_bands() {
            true => report.map(|part| packet(&format!("\x01{part}"))).collect::<String>() + FLUSH,
            false => report.collect(),
        }
    }

    /// Returns the verdict on each command in a git host's response; `None` if it has none.
    pub(super) fn verdicts(&self, response: &[u8]) -> Vec<Option<Result<(), String>>> {
        let report: Vec<u8> = match self.has_bands() {
            true => packets(response)
                .filter_map(|one| one.strip_prefix(b"\x01"))
                .flatten()
                .copied()
                .collect(),
            false => response.to_vec(),
        };
        let verdict = |command: &Command| {
            packets(&report).find_map(|line| {
                let (status, rest) = str::from_utf8(line).ok()?.trim_end().split_once(' ')?;
                match (status, rest.strip_prefix(command.name.as_str())?) {
                    ("ok", "") => Some(Ok(())),
                    ("ng", why) => Some(Err(why.strip_prefix(' ')?.to_owned())),
                    _ => None,
                }
            })
        };
        self.commands.iter().map(verdict).collect()
    }

    fn has_bands(&self) -> bool {
        self.capabilities.iter().any(|one| one == "side-band-64k")
    }
}

/// Returns whether a text is a SHA-1 or a SHA-256, as git writes it.
pub(super) fn is_id(text: &str) -> bool {
    matches!(text.len(), 40 | 64) && is_hex(text)
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// Removes a packet with data from the beginning of `bytes`. Returns `None` if it is incomplete.
pub(super) fn take_packet<'a>(bytes: &mut &'a [u8]) -> Result<Option<&'a [u8]>, Malformed> {
    let Some((digits, rest)) = bytes.split_at_checked(4) else { return Ok(None) };
    let digits = str::from_utf8(digits).ok().filter(|digits| is_hex(digits));
    let length = digits.and_then(|digits| usize::from_str_radix(digits, 16).ok()?.checked_sub(4));
    let Some((data, rest)) = rest.split_at_checked(length.ok_or(Malformed)?) else {
        return Ok(None);
    };
    *bytes = rest;
    Ok(Some(data))
}

/// Returns the packets up to the end of a list.
fn packets(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || take_packet(&mut bytes).ok().flatten())
}

fn packet(data: &str) -> String {
    format!("{:04x}{data}", data.len() + 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `@` stands for an id.
    fn request(lines: &[&str]) -> Vec<u8> {
        let lines = lines.iter().map(|line| packet(&line.replace('@', &"a".repeat(40))));
        (lines.collect::<String>() + FLUSH).into_bytes()
    }

    #[test]
    fn each_ref_must_be_a_named_branch() {
        let allows = |name: &str| {
            let bytes =
                request(&["shallow @\n", "@ @ refs/heads/bot/a\0 quiet", &format!("@ @ {name}")]);
            assert!((0..bytes.len()).all(|end| Push::parse(&bytes[..end]) == Ok(None)));
            Push::parse(&bytes)
                .unwrap()
                .unwrap()
                .obstacle(&["bot/*".into(), "try".into()])
                .is_none()
        };
        assert!(allows("refs/heads/bot/b/c") && allows("refs/heads/try"));
        for name in
            ["heads/bot", "heads/bot/", "heads/try2", "heads/bot/../main", "tags/bot/a", "for/try"]
        {
            assert!(!allows(&format!("refs/{name}")), "{name}");
        }
    }

    #[test]
    fn unusual_commands_are_malformed() {
        let first = "@ @ a\0";
        for line in [
            "push-cert\0",
            "@ @ b\0push-options",
            "@ @ b\n@ @ c",
            "@ @ a",
            "@ 1 b",
            "shallow @",
            "",
        ] {
            assert_eq!(Push::parse(&request(&[first, line])), Err(Malformed), "{line}");
        }
        assert_eq!(Push::parse(&request(&["shallow @"; MAX_LINES + 1])), Err(Malformed));
        assert_eq!(Push::parse(b"0001"), Err(Malformed));
        assert_eq!(Push::parse(b"+005a"), Err(Malformed));
    }
}
