//! Gives files and new directories the owners and modes that BuildKit gives them.

use super::writer::{Writer, escaped, json, quoted};
use crate::{checkout::below, report::quote};

/// The name that a user's primary group has during a `COPY`.
const GROUP_ALIAS: &str = "knot-primary-group";
/// The list of the directories that a `COPY` creates.
const CREATED: &str = "/.knot-created";

/// Where `COPY` or `ADD` puts its files.
pub(super) struct Placement<'a> {
    /// An absolute path.
    pub(super) destination: &'a str,
    pub(super) owner: Option<&'a str>,
    pub(super) mode: Option<&'a str>,
}

impl Placement<'_> {
    /// Writes the instruction. `rest` follows the flag for the owner.
    pub(super) fn write(
        &self,
        writer: &mut Writer<'_>,
        keyword: &str,
        rest: &str,
    ) -> Result<(), String> {
        let (mut before, mut after, mut corrections) = (Vec::new(), Vec::new(), Vec::new());
        let destination = self.destination.trim_end_matches('/');
        let mut words = vec![keyword.to_owned()];
        if let Some(owner) = self.owner {
            // BuildKit takes the user's primary group, and the classic builder the group of that name.
            if is_bare_name(owner) && owner != "root" && writer.has_shell() {
                words.push(chown_flag(&format!("{owner}:{GROUP_ALIAS}"))?);
                before.push(format!(
                    r#"g=$(while IFS=: read -r n _ _ id _; do [ "$n" != {} ] || echo "{GROUP_ALIAS}:x:$id:"; done </etc/passwd; cat /etc/group); printf '%s\n' "$g" >/etc/group"#,
                    quoted(owner)
                ));
                after.push(format!(
                    r#"g=$(grep -v ^{GROUP_ALIAS}: /etc/group); printf '%s\n' "$g" >/etc/group"#
                ));
            } else {
                words.push(chown_flag(owner)?);
            }
            // The classic builder creates the parents of a directory for root.
            let parent = destination.rsplit_once('/').map_or("", |(parent, _)| parent);
            if writer.has_shell() && below(writer.directory(), parent).is_none() {
                corrections.push(format!("chown -- {}", quoted(&for_chown(owner))));
            } else if !writer.has_shell() {
                copy_directories(writer, parent, owner)?;
            }
        }
        // The classic builder creates directories with 755. A mode that locks out the owner is a mistake.
        let bits = self.mode.and_then(|mode| u32::from_str_radix(mode, 8).ok());
        if let Some(bits) =
            bits.filter(|bits| *bits != 0o755 && bits & 0o100 != 0 && writer.has_shell())
        {
            corrections.push(format!("chmod {bits:o}"));
        }
        if !corrections.is_empty() {
            before.push(format!("{} >{CREATED}", print_missing(destination)));
            let commands = corrections.iter().map(|command| format!(r#"{command} "$d";"#));
            after.push(format!(
                r#"while read -r d; do [ -d "$d" ] || continue; {} done <{CREATED}; rm {CREATED}"#,
                Vec::from_iter(commands).join(" ")
            ));
        }
        writer.script(&before)?;
        writer.line(&format!("{} {rest}", words.join(" ")))?;
        writer.script(&after)
    }
}

/// Creates the missing directories of absolute paths for the current user.
pub(super) fn create_directories(
    writer: &mut Writer<'_>,
    paths: &[impl AsRef<str>],
) -> Result<(), String> {
    let owner = if writer.is_root() { "0" } else { writer.user() }.to_owned();
    let mut paths = paths.iter().map(AsRef::as_ref);
    if !writer.has_shell() {
        return paths.try_for_each(|path| copy_directories(writer, path, &owner));
    }
    let owner = quoted(&for_chown(&owner));
    // As in BuildKit, root keeps the directory if the user does not exist yet.
    let create = |path| {
        format!(
            r#"top=$({} | tail -n 1); [ -z "$top" ] || {{ mkdir -p {}; chown -R -- {owner} "$top" || :; }}"#,
            print_missing(path),
            quoted(path)
        )
    };
    writer.script(&Vec::from_iter(paths.map(create)))
}

/// Returns a command that prints an absolute path and its parents, as far as they do not exist.
pub(super) fn print_missing(path: &str) -> String {
    format!(
        r#"d={}; while [ -n "$d" ] && [ ! -e "$d" ] && [ ! -L "$d" ]; do printf '%s\n' "$d"; d=${{d%/*}}; done"#,
        quoted(path)
    )
}

/// Creates directories without a shell. Copying an empty directory leaves an existing one alone.
fn copy_directories(writer: &mut Writer<'_>, path: &str, owner: &str) -> Result<(), String> {
    let mut directory = String::new();
    for name in path.split('/').filter(|name| !name.is_empty()) {
        directory.extend(["/", name]);
        if below(writer.directory(), &directory).is_none() {
            let flags = format!("{} --from={}", chown_flag(owner)?, writer.empty_stage()?);
            writer.line(&format!("COPY {flags} {}", json(["/", &escaped(&directory)])))?;
        }
    }
    Ok(())
}

/// Returns whether an owner is the name of a user, without a group.
fn is_bare_name(owner: &str) -> bool {
    !owner.contains(':') && !owner.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns an owner with the group that BuildKit chooses, as an argument of `chown`.
fn for_chown(owner: &str) -> String {
    match owner {
        user if is_bare_name(user) => format!("{user}:"),
        both if both.contains(':') => both.to_owned(),
        id => format!("{id}:{id}"),
    }
}

fn chown_flag(owner: &str) -> Result<String, String> {
    match owner.chars().all(|c| c.is_ascii_alphanumeric() || "_.@:-".contains(c)) {
        true => Ok(format!("--chown={owner}")),
        false => Err(format!("invalid owner `{}`: expected USER[:GROUP]", quote(owner))),
    }
}
