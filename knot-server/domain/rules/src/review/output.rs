//! Reads the output that `compare.sh` describes, within bounds. This is a pure function.
//!
//! A file whose changes do not fit is left out whole and named, so that it hides no later one. Only complete lines are
//! kept, because the mask would miss a part of a secret. A note counts the lines that are not git's exact text.

// The fuzz target includes this file, with types of its own.
use super::{ChangedFile, FileChange, Mask, ReviewChanges, ReviewCommit};

/// Maximum size of a diff with that of its submodules, in bytes.
const MAX_DIFF: usize = 512 << 10;
/// The size of the output from which the rest is not read, in bytes.
const MAX_OUTPUT: usize = 64 << 20;
/// Maximum size of the list of paths that do not fit in the diff, in bytes. Further ones are only counted.
const MAX_PATHS: usize = 512 << 10;
/// Maximum number of files in the list of all files. Further ones are only counted.
const MAX_FILES: usize = 3_000;
const MAX_COMMITS: usize = 100;
/// Maximum size of a commit's message, in bytes.
const MAX_MESSAGE: usize = 4 << 10;
const MAX_NOTES: usize = 200;
/// Maximum length of a path in that list, and of any other note, in bytes.
const MAX_NOTE: usize = 1_000;
const HEADER: &str = "diff --git ";

pub(super) struct Output<'a> {
    mask: &'a Mask,
    changes: ReviewChanges,
    diff: String,
    is_merged: bool,
    is_in_submodules: bool,
    /// The prefix of the paths in the current repository.
    prefix: String,
    /// The unfinished line, up to one byte above [`MAX_DIFF`].
    line: Vec<u8>,
    part: Part,
    size: usize,
    /// The number of lines in the diff.
    position: usize,
    altered: Altered,
    /// The paths that do not fit in the diff, each after a line break.
    omitted: String,
    dropped_notes: usize,
}

/// What the next lines belong to.
enum Part {
    /// The message of the last commit in the list.
    Message,
    /// A message, or its rest, for which there is no room.
    Skipped,
    File(Section),
}

/// The lines about one file.
#[derive(Default)]
struct Section {
    /// `None` for lines without a header.
    file: Option<ChangedFile>,
    text: String,
    is_too_long: bool,
    is_in_hunks: bool,
    altered: Altered,
}

/// The numbers of lines that differ from git's, by their cause.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Altered {
    hidden: usize,
    escaped: usize,
}

impl<'a> Output<'a> {
    pub(super) fn new(mask: &'a Mask) -> Self {
        Self {
            mask,
            changes: ReviewChanges::default(),
            diff: String::new(),
            is_merged: false,
            is_in_submodules: false,
            prefix: String::new(),
            line: Vec::new(),
            part: Part::File(Section::default()),
            size: 0,
            position: 0,
            altered: Altered::default(),
            omitted: String::new(),
            dropped_notes: 0,
        }
    }

    /// Reads the next bytes. An error says why the caller must stop reading.
    pub(super) fn add(&mut self, bytes: &[u8]) -> Result<(), &'static str> {
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            let room = (MAX_DIFF + 1).saturating_sub(self.line.len());
            self.line.extend_from_slice(piece.get(..room).unwrap_or(piece));
            if piece.ends_with(b"\n") {
                let line = std::mem::take(&mut self.line);
                self.add_line(&line);
            }
        }
        self.size += bytes.len();
        match self.size <= MAX_OUTPUT {
            true => Ok(()),
            false => Err("the diff is too long to read in full"),
        }
    }

    fn add_line(&mut self, bytes: &[u8]) {
        let raw = escape(bytes);
        let line = self.mask.text(&raw);
        let altered = Altered {
            hidden: usize::from(line != raw),
            escaped: usize::from(raw.as_bytes() != bytes),
        };
        if raw.starts_with('#') || raw.starts_with(HEADER) {
            self.end_part();
        }
        if let Some(directive) = raw.strip_prefix('#') {
            return self.obey(directive.trim_end_matches('\n'), altered);
        }
        let room = MAX_DIFF.saturating_sub(self.diff.len() + self.changes.submodule_diff.len());
        match &mut self.part {
            Part::Skipped => {}
            Part::Message => {
                let Some(ReviewCommit { message, .. }) = self.changes.commits.last_mut() else {
                    return;
                };
                message.push_str(line.strip_prefix(' ').unwrap_or(&line));
                self.altered.add(altered);
                if message.len() > MAX_MESSAGE {
                    message.truncate(message.floor_char_boundary(MAX_MESSAGE));
                    message.push_str("\n[knot: the rest of this message is left out]");
                    self.part = Part::Skipped;
                }
            }
            Part::File(section) => {
                section.describe(raw.trim_end_matches('\n'), &self.prefix);
                section.is_too_long |=
                    bytes.len() > MAX_DIFF || section.text.len() + line.len() > room;
                if !section.is_too_long {
                    section.text.push_str(&line);
                    section.altered.add(altered);
                }
            }
        }
    }

    /// Reads a line that begins with `#`.
    fn obey(&mut self, line: &str, altered: Altered) {
        match line.split_once(' ').unwrap_or((line, "")) {
            ("base", id) if is_id(id) => self.changes.base = Some(id.to_owned()),
            ("merged", "") => self.is_merged = true,
            ("commit", text) => {
                let (id, author) = text.split_once(' ').unwrap_or((text, ""));
                if self.changes.commits.len() < MAX_COMMITS && is_id(id) {
                    let (id, author) = (id.to_owned(), self.shown(author));
                    self.changes.commits.push(ReviewCommit { id, author, message: String::new() });
                    self.altered.add(altered);
                    self.part = Part::Message;
                } else {
                    (self.changes.has_more_commits, self.part) = (true, Part::Skipped);
                }
            }
            ("in", prefix) => self.prefix = self.shown(prefix),
            ("submodules", "") => self.is_in_submodules = true,
            ("note", text) => {
                self.changes.is_partial = true;
                self.note(text);
            }
            ("remark", text) => self.note(text),
            _ => {}
        }
    }

    fn end_part(&mut self) {
        let Part::File(section) = std::mem::replace(&mut self.part, Part::File(Section::default()))
        else {
            return;
        };
        let file = section.file.map(|file| ChangedFile {
            path: self.shown(&file.path),
            renamed_from: file.renamed_from.as_deref().map(|from| self.shown(from)),
            is_altered: !section.is_too_long && section.altered != Altered::default(),
            position: (!section.is_too_long).then_some(self.position),
            ..file
        });
        if section.is_too_long {
            self.leave_out(file.as_ref().map_or("", |file| file.path.as_str()));
        } else {
            self.position += section.text.matches('\n').count();
            self.altered.add(section.altered);
            match self.is_in_submodules {
                true => self.changes.submodule_diff.push_str(&section.text),
                false => self.diff.push_str(&section.text),
            }
        }
        match file {
            Some(file) if self.changes.files.len() < MAX_FILES => self.changes.files.push(file),
            Some(_) => self.changes.unlisted_files += 1,
            None => {}
        }
    }

    fn leave_out(&mut self, path: &str) {
        self.changes.is_partial = true;
        if self.omitted.len() + path.len() < MAX_PATHS {
            self.omitted.extend(["\n", path]);
        } else {
            self.dropped_notes += 1;
        }
    }

    fn note(&mut self, text: &str) {
        if self.changes.notes.len() < MAX_NOTES {
            let text = self.shown(text);
            self.changes.notes.push(text);
        } else {
            self.dropped_notes += 1;
        }
    }

    /// Masks a string, and cuts it to [`MAX_NOTE`].
    fn shown(&self, text: &str) -> String {
        let text = self.mask.text(text);
        text.get(..text.floor_char_boundary(MAX_NOTE)).unwrap_or_default().to_owned()
    }

    /// Returns whether the script has found all changes of the branch in its target.
    pub(super) fn is_merged(&self) -> bool {
        self.is_merged
    }

    /// Returns the changes, given how the script has ended.
    pub(super) fn finish(mut self, end: Result<(), String>) -> ReviewChanges {
        self.end_part();
        let Self { mask, mut changes, diff, altered, omitted, dropped_notes, .. } = self;
        for ReviewCommit { message, .. } in &mut changes.commits {
            message.truncate(message.trim_end_matches('\n').len());
        }
        changes.notes.extend(altered.notes());
        if !omitted.is_empty() {
            changes.notes.push(format!("Left out, because the diff is too long:{omitted}"));
        }
        if dropped_notes > 0 {
            changes.notes.push(format!("{dropped_notes} further paths are left out."));
        }
        changes.problem = end.err().map(|why| mask.text(&why));
        changes.diff = Some(diff).filter(|diff| changes.problem.is_none() || !diff.is_empty());
        changes
    }
}

impl Section {
    /// Adds what a line of git says about the file.
    fn describe(&mut self, line: &str, prefix: &str) {
        if let Some(paths) = line.strip_prefix(HEADER) {
            let path = single_path(paths).unwrap_or_else(|| paths.to_owned());
            self.file = Some(ChangedFile { path, ..ChangedFile::default() });
        }
        let Some(file) = &mut self.file else { return };
        self.is_in_hunks |= line.starts_with("@@ ");
        if self.is_in_hunks {
            file.added += usize::from(line.starts_with('+'));
            file.removed += usize::from(line.starts_with('-'));
        } else if let Some(path) = line.strip_prefix("rename from ") {
            file.renamed_from = Some(format!("{prefix}{path}"));
        } else if let Some(path) = line.strip_prefix("rename to ") {
            file.path = format!("{prefix}{path}");
        } else if line.starts_with("new file mode ") {
            file.change = FileChange::Added;
        } else if line.starts_with("deleted file mode ") {
            file.change = FileChange::Deleted;
        } else if line.starts_with("Binary files ") {
            file.is_binary = true;
        }
    }
}

impl Altered {
    fn add(&mut self, other: Self) {
        self.hidden += other.hidden;
        self.escaped += other.escaped;
    }

    fn notes(self) -> impl Iterator<Item = String> {
        let causes = [
            (self.hidden, "*** stands for the value of a secret"),
            (self.escaped, r"An escape such as \xe9 stands for a byte that is not UTF-8"),
        ];
        causes.into_iter().filter(|(lines, _)| *lines > 0).map(|(lines, cause)| {
            format!("{cause} in {lines} of these lines. A fetch of the commits has the exact text.")
        })
    }
}

fn is_id(id: &str) -> bool {
    id.len() <= 64 && id.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns a line as text, with an escape for each byte that is not UTF-8.
fn escape(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}

/// Returns `x` for a header's `a/x b/x`, with git's quotes if it has any. A rename has no single path.
fn single_path(paths: &str) -> Option<String> {
    let (old, new) = paths.split_at_checked(paths.len() / 2)?;
    let path = old.replacen("a/", "", 1);
    (path == new.strip_prefix(' ')?.replacen("b/", "", 1)).then_some(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str, end: Result<(), String>) -> ReviewChanges {
        let mut mask = Mask::default();
        mask.add_whole("hidden");
        let mut output = Output::new(&mask);
        text.as_bytes().chunks(5).for_each(|part| output.add(part).unwrap());
        output.finish(end)
    }

    #[test]
    fn a_long_file_is_named_and_hides_no_other() {
        let file = |name: &str, lines: &str| format!("{HEADER}a/{name} b/{name}\n{lines}");
        let (first, last) = (file("a", "+#note x\n"), file("z", "+1\n"));
        let lines = file("lines", &"+x\n".repeat(MAX_DIFF / 2));
        let line = file("line", &format!("+{}\n", "x".repeat(2 * MAX_DIFF)));
        let text = format!("#base 0a\n{first}{lines}{line}{last}#submodules\n{last}");
        let found = read(&text, Ok(()));
        assert_eq!(found.base.as_deref(), Some("0a"));
        assert_eq!((found.diff, found.submodule_diff), (Some(format!("{first}{last}")), last));
        assert_eq!(found.notes, ["Left out, because the diff is too long:\nlines\nline"]);
        assert!(found.is_partial);
    }

    #[test]
    fn thousands_of_paths_are_named_and_the_rest_is_counted() {
        let notes = |path: &str| {
            let full = format!("+{}\n", "x".repeat(MAX_DIFF - 2));
            let files = format!("{HEADER}a/{path} b/{path}\n").repeat(3_000);
            read(&format!("{full}{files}{HEADER}a/zz.sh b/zz.sh\n"), Ok(())).notes
        };
        let all = format!("{}\nzz.sh", "\ngen/x".repeat(3_000));
        assert_eq!(notes("gen/x"), [format!("Left out, because the diff is too long:{all}")]);
        let long = notes(&"x".repeat(199));
        assert!(long[0].ends_with("\nzz.sh"));
        assert_eq!(long[1], format!("{} further paths are left out.", 3_000 - MAX_PATHS / 200));
    }

    #[test]
    fn only_a_rename_has_two_paths() {
        assert_eq!(single_path("a/b/x y b/b/x y").unwrap(), "b/x y");
        assert_eq!(single_path(r#""a/\t" "b/\t""#).unwrap(), r#""\t""#);
        assert_eq!(single_path("a/x b/y"), None);
    }

    #[test]
    fn only_a_note_makes_a_diff_partial() {
        assert!(!read("#remark unrelated\n", Ok(())).is_partial);
        assert!(read("#note x is left out\n", Ok(())).is_partial);
    }

    #[test]
    fn each_file_is_listed_with_its_place_in_the_diff() {
        let long = "+x\n".repeat(MAX_DIFF / 2);
        let text = format!(
            "#in \n{HEADER}a/a b/a\n--- a/a\n+++ b/a\n@@ -1 +1,2 @@\n--- x\n+++ y\n+rename to z\n\
             {HEADER}a/long b/long\nnew file mode 100644\n@@ -0,0 +1 @@\n{long}\
             {HEADER}a/b b/b\ndeleted file mode 100644\nBinary files a/b and /dev/null differ\n\
             #submodules\n#in lib/\n{HEADER}a/lib/c b/lib/d e\nrename from c\nrename to d e\n"
        );
        let found = read(&text, Ok(()));
        let files = found.files.iter().map(|one| (one.path.as_str(), one.facts(), one.position));
        let expected = [
            ("a", "changed, +2 -1".to_owned(), Some(0)),
            ("long", format!("added, +{} -0, too long to show", MAX_DIFF / 2), None),
            ("b", "deleted, binary, so its content is not shown".to_owned(), Some(7)),
            ("lib/d e", "renamed from lib/c, +0 -0".to_owned(), Some(10)),
        ];
        assert_eq!(Vec::from_iter(files), expected);
        assert!([7, 10].iter().all(|at| found.lines()[*at].starts_with(HEADER)));
        let many = read(&format!("{HEADER}a/a b/a\n").repeat(MAX_FILES + 2), Ok(()));
        assert_eq!(many.files_heading(), "3002 files, of which 3000 are listed");
    }

    #[test]
    fn a_message_stays_out_of_the_diff_and_says_if_it_is_cut() {
        let (message, long) =
            (format!(" Mend\n \n #merged\n {HEADER}a/a b/a\n\n"), "x".repeat(MAX_DIFF));
        let rest = "#commit 0c bot\n old\n\n".repeat(MAX_COMMITS);
        let found = read(
            &format!("#commit 0a A B\n{message}#commit 0b bot\n {long}\n more\n{rest}"),
            Ok(()),
        );
        let [first, second] = [&found.commits[0], &found.commits[1]];
        assert_eq!((first.id.as_str(), first.author.as_str()), ("0a", "A B"));
        assert_eq!(first.message, format!("Mend\n\n#merged\n{HEADER}a/a b/a"));
        assert!(second.message.ends_with("x\n[knot: the rest of this message is left out]"));
        assert_eq!(found.commits_heading(), "The newest 100 commits of more");
        assert!(found.is_empty() && found.files.is_empty());
    }

    #[test]
    fn each_change_to_the_text_of_git_is_named() {
        let mut mask = Mask::default();
        mask.add_whole("hidden");
        let mut output = Output::new(&mask);
        output.add(b"#commit 0a bot\n hidden\ndiff --git a/a b/a\n+hidden\n").unwrap();
        output.add(b"diff --git a/b b/b\n+caf\xe9\ndiff --git a/c b/c\n+***\n").unwrap();
        let found = output.finish(Ok(()));
        assert_eq!(
            Vec::from_iter(found.files.iter().map(|one| one.is_altered)),
            [true, true, false]
        );
        assert!(found.lines().contains(&r"+caf\xe9"), "{found:?}");
        assert!(found.notes[0].contains("a secret in 2 of these lines"), "{found:?}");
        assert!(found.notes[1].contains("not UTF-8 in 1 of these lines"), "{found:?}");
    }

    #[test]
    fn a_failure_shows_no_part_of_a_secret_and_no_empty_diff() {
        let found = read("#note hidden\n+hidden\n+hidd", Err("hidden".to_owned()));
        assert!(matches!(&found.notes[..], [note, _] if note == "***"), "{found:?}");
        assert_eq!((found.diff.unwrap(), found.problem.unwrap()), ("+***\n".into(), "***".into()));
        assert_eq!(read("", Err("lost".to_owned())).diff, None);
    }
}
