//! Reads `COPY` and `ADD`. An auxiliary stage prepares the files if the classic builder cannot.

use std::collections::BTreeSet;

use super::{
    attachment::Remote,
    names::placeholder,
    owners::Placement,
    state::{Context, ENTRY_BYTES},
    syntax::Instruction,
    unsupported,
    writer::{Writer, escaped, json, quoted},
};
use crate::{checkout::join, report::quote};

/// The directory in which an auxiliary stage prepares files.
const STAGING: &str = "/.knot-files";

/// Maximum number of URLs in a build.
pub(super) const MAX_DOWNLOADS: usize = 32;

#[derive(Default)]
pub(super) struct Copy {
    /// Whether archives are unpacked, as by `ADD`.
    unpacks: bool,
    /// The stage or image with the sources, by its name in the rewritten file; `None` for the context.
    origin: Option<String>,
    sources: Vec<String>,
    /// The names and contents of here-documents.
    documents: Vec<(String, String)>,
    /// An absolute path. It ends with a slash if it must be a directory.
    destination: String,
    owner: Option<String>,
    mode: Option<String>,
    keeps_parents: bool,
    /// The patterns of `--exclude`.
    excluded: Vec<String>,
}

impl Copy {
    pub(super) fn plain(origin: Option<String>, source: String, destination: String) -> Self {
        Self { origin, sources: vec![source], destination, ..Self::default() }
    }

    pub(super) fn read(
        instruction: &Instruction,
        context: &mut Context<'_>,
    ) -> Result<Vec<Self>, String> {
        let keyword = instruction.keyword;
        let mut copy = Self { unpacks: keyword == "ADD", ..Self::default() };
        let words = instruction.list(context.scope.escape);
        copy.sources = words.iter().map(|it| context.scope.expand(it)).collect::<Result<_, _>>()?;
        let destination = copy.sources.pop().unwrap_or_default();
        let is_url = |source: &String| source.contains("://") || source.starts_with("git@");
        if !copy.unpacks && copy.sources.iter().any(is_url) {
            return Err("COPY cannot read a URL: use ADD".to_owned());
        }
        let mut remote = Remote::default();
        for (name, value) in &instruction.flags {
            copy.flag(keyword, name, context.scope.expand(value)?, &mut remote, context)?;
        }
        for document in &instruction.documents {
            let content = match document.expands {
                true => context.scope.expand_document(&document.content)?,
                false => document.content.clone(),
            };
            copy.documents.push((file_name(&document.name), content));
        }
        if copy.count() == 0 {
            return Err(format!("invalid {keyword}: expected sources and a destination"));
        }
        let is_directory = copy.count() > 1
            || copy.keeps_parents
            || matches!(destination.rsplit('/').next(), Some("" | "." | ".."));
        copy.destination = context.absolute(&destination)?;
        if is_directory && copy.destination != "/" {
            copy.destination.push('/');
        }
        let urls: Vec<String>;
        (urls, copy.sources) = std::mem::take(&mut copy.sources).into_iter().partition(is_url);
        if urls.is_empty() && !remote.checksum.is_empty() && !context.scope.is_incomplete {
            return Err("invalid ADD: --checksum needs a URL; remove the flag".to_owned());
        }
        copy.sources.iter().for_each(|source| context.read(copy.origin.as_deref(), source));
        if copy.has_only_wildcards() {
            context.needs.wildcards.extend(copy.sources.iter().map(|source| join("", source)));
        }
        let downloads = urls.iter().map(|url| copy.download(url, &remote, context));
        let mut all = downloads.collect::<Result<Vec<_>, _>>()?;
        if copy.count() > 0 {
            all.push(copy);
        }
        Ok(all)
    }

    /// Returns the copy that replaces a URL among the sources.
    fn download(
        &self,
        url: &str,
        remote: &Remote,
        context: &mut Context<'_>,
    ) -> Result<Self, String> {
        let number = context.needs.downloads.len();
        if number == MAX_DOWNLOADS {
            return Err(format!("too many URLs: expected at most {MAX_DOWNLOADS}"));
        }
        let name = placeholder("download", context.earlier * MAX_DOWNLOADS + number).full;
        let (owner, mut mode, excluded) =
            (self.owner.clone(), self.mode.clone(), self.excluded.clone());
        let (attachment, source) = remote.attach(name.clone(), url, &mut mode)?;
        let texts = attachment.program.iter().chain(&owner).chain(&mode).chain(&excluded);
        context.scope.budget.spend(texts.map(|text| ENTRY_BYTES + text.len()).sum())?;
        context.needs.downloads.push(attachment);
        Ok(Self {
            owner,
            mode,
            excluded,
            ..Self::plain(Some(name), source, self.destination.clone())
        })
    }

    fn has_only_wildcards(&self) -> bool {
        self.origin.is_none()
            && self.documents.is_empty()
            && self.sources.iter().all(|source| has_wildcard(source))
    }

    /// Returns whether there is nothing to copy, if these wildcards match nothing in the context.
    pub(super) fn is_void(&self, unmatched: &BTreeSet<String>) -> bool {
        self.has_only_wildcards()
            && self.sources.iter().all(|source| unmatched.contains(&join("", source)))
    }

    fn flag(
        &mut self,
        keyword: &str,
        name: &str,
        value: String,
        remote: &mut Remote,
        context: &mut Context<'_>,
    ) -> Result<(), String> {
        let is_on = !value.eq_ignore_ascii_case("false");
        let is_mode = value.chars().all(|c| "01234567ugoarwxXst=+-,".contains(c));
        let value = Some(value).filter(|value| !value.is_empty());
        match (keyword, name) {
            ("COPY", "from") => self.origin = value.map(|it| context.origin(&it)).transpose()?,
            ("COPY", "parents") => self.keeps_parents = is_on,
            ("ADD", "unpack") => (self.unpacks, remote.unpacks) = (is_on, is_on),
            ("ADD", "checksum") => remote.checksum = value.unwrap_or_default(),
            ("ADD", "keep-git-dir") => remote.keeps_git = is_on,
            (_, "chown") => self.owner = value,
            (_, "chmod") if is_mode => self.mode = value,
            (_, "chmod") => return Err("invalid --chmod: expected a mode such as 755".to_owned()),
            (_, "exclude") if value.as_ref().is_some_and(|it| it.starts_with('!')) => {
                return Err(unsupported("an exception in --exclude"));
            }
            (_, "exclude") => self.excluded.extend(value),
            // It decides how the engine stores the layer.
            (_, "link") => {}
            _ => return Err(unsupported(&format!("{keyword} --{}", quote(name)))),
        }
        Ok(())
    }

    /// Returns whether the sources seem to include a shell.
    pub(super) fn has_shell(&self) -> bool {
        self.sources.iter().any(|source| ["bash", "busybox", "sh"].contains(&&*file_name(source)))
    }

    pub(super) fn write(&self, writer: &mut Writer<'_>) -> Result<(), String> {
        let (keyword, rest) = match self.obstacle(writer) {
            None => (self.keyword(), self.arguments(&self.sources, &self.destination)),
            Some(what) => {
                let what = format!("{} {what}", self.keyword());
                let stage = writer.with_tools(&what, |writer| self.prepare(writer))?;
                let source =
                    if self.is_ambiguous() { format!("{STAGING}/*") } else { self.staged() };
                let list = json([source, self.destination.clone()].map(|path| escaped(&path)));
                ("COPY", format!("--from={stage} {list}"))
            }
        };
        let mode = self.mode.as_deref().filter(|_| !self.has_only_archives());
        let (destination, owner) = (&self.destination, self.owner.as_deref());
        Placement { destination, owner, mode }.write(writer, keyword, &rest)
    }

    /// Returns the part of the instruction that needs an auxiliary stage, if there is one.
    fn obstacle(&self, writer: &Writer<'_>) -> Option<&'static str> {
        // Such a destination is a file. For others, the classic builder refuses several matches.
        let has_extension =
            file_name(&self.destination).rsplit_once('.').is_some_and(|it| it.1 != "d");
        [
            (self.mode.is_some() && !self.has_only_archives(), "--chmod"),
            (self.keeps_parents, "--parents"),
            (!self.excluded.is_empty(), "--exclude"),
            (!self.documents.is_empty(), "with a here-document"),
            (self.owner.is_some() && self.has_only_archives(), "--chown of an archive"),
            (self.is_ambiguous() && !has_extension && writer.knows_a_shell(), "with a wildcard"),
        ]
        .into_iter()
        .find_map(|(applies, what)| applies.then_some(what))
    }

    /// Writes the instructions of the auxiliary stage.
    fn prepare(&self, writer: &mut Writer<'_>) -> Result<(), String> {
        let staged = self.staged();
        let directory = if self.is_single() { STAGING } else { &staged };
        let mut commands = vec![format!("mkdir -p {directory}")];
        if self.keeps_parents {
            commands.extend(self.copy_with_parents(writer)?);
        } else if !self.sources.is_empty() {
            let target = if self.is_single() { staged.clone() } else { format!("{staged}/") };
            writer.line(&format!(
                "{} {}",
                self.keyword(),
                self.arguments(&self.sources, &target)
            ))?;
        }
        for (name, content) in &self.documents {
            let path = quoted(&format!("{directory}/{name}"));
            commands.push(format!("printf %s {} >{path}", quoted(content)));
        }
        let staged = quoted(&staged);
        if !self.excluded.is_empty() {
            commands.push(format!(
                r#"[ ! -d {staged} ] || (cd {staged}; find . -mindepth 1 -depth | grep -E {} | while IFS= read -r p; do rm -rf "$p"; done)"#,
                expression(&self.excluded)
            ));
        }
        if let Some(mode) = self.mode.as_ref().filter(|_| !self.has_only_archives()) {
            commands.push(format!("umask 0; chmod -R -- {mode} {staged}"));
        }
        if self.is_ambiguous() {
            commands.push(format!(
                r#"cd {staged}; n=$(ls -A); if [ -f "./$n" ]; then cd ..; mv {staged} /.knot-file; mv "/.knot-file/$n" .; fi"#
            ));
        }
        writer.script(&commands)
    }

    /// Copies each source up to its first wildcard, and returns a command that removes the excess.
    fn copy_with_parents(&self, writer: &mut Writer<'_>) -> Result<Option<String>, String> {
        let (staged, mut patterns) = (self.staged(), Vec::new());
        for source in &self.sources {
            let (base, pattern) = source.split_once("/./").unwrap_or(("", source));
            let pattern = join("", pattern);
            let fixed: Vec<_> = pattern.split('/').take_while(|it| !has_wildcard(it)).collect();
            let fixed = fixed.join("/");
            let source = [format!(".{}", join("", &format!("{base}{fixed}")))];
            writer
                .line(&format!("COPY {}", self.arguments(&source, &format!("{staged}{fixed}"))))?;
            patterns.push(pattern);
        }
        Ok(patterns.iter().any(|pattern| has_wildcard(pattern)).then(|| {
            format!(
                r#"cd {staged}; find . -mindepth 1 -depth | grep -vE {} | while IFS= read -r p; do rm -f "$p" 2>/dev/null || rmdir "$p" 2>/dev/null || :; done"#,
                expression(&patterns)
            )
        }))
    }

    /// Returns the path of the prepared file or directory.
    fn staged(&self) -> String {
        let name = match (&self.sources[..], &self.documents[..]) {
            ([source], _) if self.is_single() => file_name(source),
            (_, [(name, _)]) if self.is_single() => name.clone(),
            _ => "all".to_owned(),
        };
        format!("{STAGING}/{name}")
    }

    fn keyword(&self) -> &'static str {
        if self.unpacks { "ADD" } else { "COPY" }
    }

    fn arguments(&self, sources: &[String], destination: &str) -> String {
        let origin = self.origin.as_ref().map(|origin| format!("--from={origin} "));
        let paths = sources.iter().map(String::as_str).chain([destination]);
        origin.unwrap_or_default() + &json(paths.map(escaped))
    }

    fn count(&self) -> usize {
        self.sources.len() + self.documents.len()
    }

    /// Returns whether there is exactly one file or directory to copy.
    fn is_single(&self) -> bool {
        self.count() == 1 && !self.keeps_parents && !self.sources.iter().any(|it| has_wildcard(it))
    }

    /// Returns whether the number of matches decides if the destination is a file or a directory.
    fn is_ambiguous(&self) -> bool {
        !self.is_single() && !self.destination.ends_with('/')
    }

    /// Returns whether all sources are unpacked, to judge by their names. Their files keep their modes.
    fn has_only_archives(&self) -> bool {
        let is_archive = |source: &String| {
            let name = file_name(source);
            name.split('.').skip(1).any(|part| ["tar", "tbz2", "tgz", "txz"].contains(&part))
        };
        self.unpacks && self.documents.is_empty() && self.sources.iter().all(is_archive)
    }
}

fn has_wildcard(path: &str) -> bool {
    path.contains(['*', '?', '['])
}

/// Returns the last segment of a path, or a name for the root.
fn file_name(path: &str) -> String {
    join("", path).rsplit('/').next().filter(|name| !name.is_empty()).unwrap_or("root").to_owned()
}

/// Returns a quoted expression for `grep -E`. It matches what `find .` prints in and below the patterns.
fn expression(patterns: &[String]) -> String {
    let translate = |pattern: &String| {
        let (pattern, mut result) = (join("", pattern), String::new());
        let mut rest = pattern.trim_end_matches('/').chars().peekable();
        while let Some(next) = rest.next() {
            match next {
                '*' if rest.next_if_eq(&'*').is_none() => result += "[^/]*",
                '*' if rest.next_if_eq(&'/').is_some() => result += "(.*/)?",
                '*' => result += ".*",
                '?' => result += "[^/]",
                '[' => {
                    result +=
                        &format!("[{}]", String::from_iter(rest.by_ref().take_while(|c| *c != ']')))
                }
                _ => {
                    let literal = if next == '\\' { rest.next().unwrap_or(next) } else { next };
                    result.extend(r".^$+(){}|*?[\".contains(literal).then_some('\\'));
                    result.push(literal);
                }
            }
        }
        result
    };
    quoted(&format!(r"^\.({})(/|$)", Vec::from_iter(patterns.iter().map(translate)).join("|")))
}
