//! Reads the output that `compare.sh` describes, within bounds. This is a pure function.
//!
//! A file whose changes do not fit is left out whole and named, so that it hides no later one. Only complete lines are
//! kept, because the mask would miss a part of a secret.

// The fuzz target includes this file, with types of its own.
use super::{Mask, ReviewChanges};

/// Maximum size of a diff with that of its submodules, in bytes.
const MAX_DIFF: usize = 512 << 10;
/// The size of the output from which the rest is not read, in bytes.
const MAX_OUTPUT: usize = 64 << 20;
/// Maximum size of the list of paths that do not fit in the diff, in bytes. Further ones are only counted.
const MAX_PATHS: usize = 512 << 10;
const MAX_NOTES: usize = 200;
/// Maximum length of a path in that list, and of any other note, in bytes.
const MAX_NOTE: usize = 1_000;
const HEADER: &str = "diff --git ";
const GUESSED: &str = "The space lacks the git host's present commit of the target branch, so it has used its own \
                       copy of that branch. Its programs can have changed that. Check with `knot space fetch`.";

pub(super) struct Output<'a> {
    mask: &'a Mask,
    changes: ReviewChanges,
    diff: String,
    is_guessed: bool,
    is_in_submodules: bool,
    /// The unfinished line, up to one byte above [`MAX_DIFF`].
    line: Vec<u8>,
    /// The lines about the current file; `None` if they do not fit.
    file: Option<String>,
    size: usize,
    /// The paths that do not fit in the diff, each after a line break.
    omitted: String,
    dropped_notes: usize,
}

impl<'a> Output<'a> {
    pub(super) fn new(mask: &'a Mask) -> Self {
        Self {
            mask,
            changes: ReviewChanges::default(),
            diff: String::new(),
            is_guessed: false,
            is_in_submodules: false,
            line: Vec::new(),
            file: Some(String::new()),
            size: 0,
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
            false => Err("the diff is too long to read in full: use `knot space fetch`"),
        }
    }

    fn add_line(&mut self, bytes: &[u8]) {
        if bytes.len() > MAX_DIFF {
            return self.leave_out();
        }
        let line = String::from_utf8_lossy(bytes);
        if line.starts_with('#') || line.starts_with(HEADER) {
            self.end_file();
        }
        match line.trim_end().split_once(' ').unwrap_or((line.trim_end(), "")) {
            ("#base", id) if id.len() <= 64 && id.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
                self.changes.base = Some(id.to_owned());
            }
            ("#guessed", "") => {
                self.is_guessed = true;
                self.note(GUESSED);
            }
            ("#note", text) => {
                self.changes.is_partial = true;
                self.note(text);
            }
            ("#remark", text) => self.note(text),
            ("#submodules", "") => self.is_in_submodules = true,
            _ => {
                let Some(file) = &mut self.file else { return };
                file.push_str(&self.mask.text(&line));
                if file.len() + self.diff.len() + self.changes.submodule_diff.len() > MAX_DIFF {
                    self.leave_out();
                }
            }
        }
    }

    fn leave_out(&mut self) {
        let Some(file) = self.file.take() else { return };
        let header = file.lines().next().unwrap_or_default();
        let paths = header.strip_prefix(HEADER).unwrap_or(header);
        let path = self.shown(single_path(paths).as_deref().unwrap_or(paths));
        self.changes.is_partial = true;
        if self.omitted.len() + path.len() < MAX_PATHS {
            self.omitted.extend(["\n", path.as_str()]);
        } else {
            self.dropped_notes += 1;
        }
    }

    fn end_file(&mut self) {
        let file = self.file.replace(String::new()).unwrap_or_default();
        match self.is_in_submodules {
            true => self.changes.submodule_diff.push_str(&file),
            false => self.diff.push_str(&file),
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

    /// Returns whether the script has used the space's own copy of the target branch.
    pub(super) fn is_guessed(&self) -> bool {
        self.is_guessed
    }

    /// Returns the changes, given how the script has ended.
    pub(super) fn finish(mut self, end: Result<(), String>) -> ReviewChanges {
        self.end_file();
        let Self { mask, mut changes, diff, omitted, dropped_notes, .. } = self;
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
        assert!(!read("#guessed\n#remark unrelated\n", Ok(())).is_partial);
        assert!(read("#note x is left out\n", Ok(())).is_partial);
    }

    #[test]
    fn a_guess_counts_although_the_mask_changes_its_note() {
        let mut mask = Mask::default();
        mask.add_whole("present commit");
        let mut output = Output::new(&mask);
        assert!(!output.is_guessed());
        output.add(b"#guessed\n").unwrap();
        assert!(output.is_guessed());
    }

    #[test]
    fn a_failure_shows_no_part_of_a_secret_and_no_empty_diff() {
        let found = read("#note hidden\n+hidden\n+hidd", Err("hidden".to_owned()));
        assert_eq!(found.notes, ["***"]);
        assert_eq!((found.diff.unwrap(), found.problem.unwrap()), ("+***\n".into(), "***".into()));
        assert_eq!(read("", Err("lost".to_owned())).diff, None);
    }
}
