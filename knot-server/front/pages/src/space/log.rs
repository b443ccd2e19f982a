//! The lines of a startup log as the page shows them: with a short time, and errors marked.

/// The levels that servers and agents write after the time of a line.
const LEVELS: [&str; 5] = ["TRACE", "DEBUG", "INFO", "WARN", "ERROR"];
/// Precedes the cause in the agent's line about a failed script.
const CAUSE: &str = " error=";

/// A line of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Line {
    /// The time in RFC 3339 format; empty for the output of a program.
    pub(super) time: String,
    pub(super) text: String,
    /// The class that gives the line its colour; empty for none.
    pub(super) tone: &'static str,
}

impl Line {
    fn parse(line: &str) -> Self {
        let line = visible(line);
        let logged = line.split_once(' ').and_then(|(time, rest)| {
            let (level, text) = rest.trim_start().split_once(' ')?;
            let time = time.parse::<jiff::Timestamp>().ok().filter(|_| LEVELS.contains(&level))?;
            Some((format!("{time:.3}"), level, text))
        });
        let (time, level, text) = logged.unwrap_or((String::new(), "", &line));
        let tone = match level {
            "ERROR" => "e",
            "WARN" => "w",
            _ => "",
        };
        Self { time, text: text.to_owned(), tone }
    }

    /// Returns the time of day in UTC, which the browser replaces by the local one.
    pub(super) fn clock(&self) -> &str {
        self.time.get(11..19).unwrap_or_default()
    }
}

/// Splits a log into lines. An error does not repeat a line of the output, which is marked instead.
pub(super) fn lines(log: &str) -> Vec<Line> {
    let mut lines: Vec<_> = log.lines().map(Line::parse).collect();
    let failure = lines.iter().rposition(|line| line.tone == "e" && line.text.contains(CAUSE));
    let Some((at, error)) = failure.and_then(|at| Some((at, lines.get(at)?.text.clone()))) else {
        return lines;
    };
    let (what, cause) = error.split_once(CAUSE).unwrap_or_default();
    let (status, quoted) = cause.split_once(": ").unwrap_or((cause, ""));
    let is_quoted =
        |line: &&mut Line| line.time.is_empty() && line.text.trim_end().ends_with(quoted);
    let original = lines.iter_mut().rfind(is_quoted).filter(|_| !quoted.is_empty());
    let cause = original.map_or(cause, |original| {
        original.tone = "e";
        status
    });
    if let Some(line) = lines.get_mut(at) {
        line.text = format!("{what}: {cause}");
    }
    lines
}

/// Returns what a terminal shows of a line: the text after the last carriage return, without colours.
/// The name of a step stays in front.
fn visible(line: &str) -> String {
    let line = line.trim_end_matches('\r');
    let (overwritten, last) = line.rsplit_once('\r').unwrap_or(("", line));
    let step = overwritten.split_inclusive("] ").next().filter(|_| line.starts_with('['));
    let mut pieces = last.split("\u{1b}[");
    let step = step.filter(|step| step.ends_with("] ") && !last.starts_with('['));
    let first = [step, pieces.next()].into_iter().flatten().collect::<String>();
    let after_command = |piece| str::split_once(piece, |c: char| c.is_ascii_alphabetic());
    first + &pieces.filter_map(after_command).map(|(_, text)| text).collect::<String>()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(log: &str) -> Vec<String> {
        let show = |line: &Line| format!("{}|{}|{}", line.clock(), line.tone, line.text);
        lines(log).iter().map(show).collect()
    }

    #[test]
    fn an_error_is_marked_and_appears_once() {
        let log = "2026-12-26T02:17:28.100Z INFO the container was started\n\
            2026-12-26T02:17:34.328430Z  INFO startup script started\n\
            2026-12-26T02:17:35.495270Z ERROR startup script failed error=exited with status 128: fatal: no\n\
            cloning INFO all\n\
            fatal: no\n";
        let expected = [
            "02:17:28||the container was started",
            "02:17:34||startup script started",
            "02:17:35|e|startup script failed: exited with status 128",
            "||cloning INFO all",
            "|e|fatal: no",
        ];
        assert_eq!(shown(log), expected);
        let alone = "2026-12-26T02:17:35Z ERROR startup script failed error=cannot start: no shell";
        assert_eq!(shown(alone), ["02:17:35|e|startup script failed: cannot start: no shell"]);
    }

    #[test]
    fn a_progress_bar_shows_its_last_state() {
        assert_eq!(shown("10%\r\u{1b}[1;32m100%\u{1b}[0m\r\r\ncr\rover"), ["||100%", "||over"]);
        assert_eq!(shown("[clone] 10%\r100%"), ["||[clone] 100%"]);
    }
}
