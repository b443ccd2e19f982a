//! The requests that make a builder run the `install.sh` of a Feature.
//!
//! Features rely on the surroundings that the reference implementation gives them. Root runs the script in the
//! Feature's directory, all files have the mode 755, and two files repeat the variables.

use std::{collections::BTreeMap, io};

use bytes::Bytes;
use knot_core::agent::builder::Request;
use knot_devcontainer::Install;

/// The parent of each Feature's directory.
const PARENT: &str = "/tmp/dev-container-features";
/// Maximum length of a Feature's name in that of its directory, in characters.
const MAX_NAME_LEN: usize = 50;
/// The file with the options.
const OPTIONS: &str = "devcontainer-features.env";
/// Runs a Feature's script. An earlier Feature may have created the users whose home directories it gets.
const SCRIPT: &str = r#"home() {
    while IFS=: read -r name _ id _ _ directory _; do
        if [ "$name" = "$1" ] || [ "$id" = "$1" ]; then echo "$directory"; return; fi
    done </etc/passwd
    if [ "$1" = root ]; then echo /root; else echo "/home/$1"; fi
}
export _REMOTE_USER_HOME="$(home "$_REMOTE_USER")" _CONTAINER_USER_HOME="$(home "$_CONTAINER_USER")"
printf '_%s=%s\n' CONTAINER_USER "$_CONTAINER_USER" REMOTE_USER "$_REMOTE_USER" \
    CONTAINER_USER_HOME "$_CONTAINER_USER_HOME" REMOTE_USER_HOME "$_REMOTE_USER_HOME" \
    >../devcontainer-features.builtin.env
chmod -R 0755 .. && ./install.sh"#;

/// Returns the requests for the Feature at this position, each with its input.
pub(super) fn requests(
    position: usize,
    step: &Install,
    options: &BTreeMap<String, String>,
    archive: Bytes,
) -> io::Result<Vec<(Request, Bytes)>> {
    let last = step.id.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let name = last.chars().take_while(|letter| !matches!(letter, ':' | '@'));
    let directory = format!("{PARENT}/{}_{position}", String::from_iter(name.take(MAX_NAME_LEN)));
    let unpack = || Request::Unpack { directory: directory.clone() };
    let removal = step.obstacle().map(|path| format!("rm -f {path}\n")).unwrap_or_default();
    let programs = vec![vec!["/bin/sh".to_owned(), "-c".to_owned(), removal + SCRIPT]];
    let environment = step.environment.clone();
    let run = Request::Run { programs, environment, directory: directory.clone() };
    Ok(vec![(unpack(), archive), (unpack(), with_options(options)?), (run, Bytes::new())])
}

/// Returns the request that removes the files of a Feature. It fails if the script has emptied `/tmp`.
pub(super) fn clean_up() -> Request {
    Request::Remove { directory: PARENT.to_owned() }
}

/// Returns an archive that has only the file with the options.
fn with_options(options: &BTreeMap<String, String>) -> io::Result<Bytes> {
    let (text, mut header) = (assignments(options), tar::Header::new_gnu());
    header.set_mode(0o644);
    header.set_size(text.len() as u64);
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_data(&mut header, OPTIONS, text.as_bytes())?;
    archive.into_inner().map(Bytes::from)
}

/// Returns shell code that sets variables to exactly these values.
fn assignments(variables: &BTreeMap<String, String>) -> String {
    let line = |(name, value): (&String, &String)| {
        let escape = |text: String, special: char| text.replace(special, &format!("\\{special}"));
        format!("{name}=\"{}\"\n", ['\\', '"', '$', '`'].into_iter().fold(value.clone(), escape))
    };
    variables.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_shell_reads_each_option_from_the_file_as_it_was_given() {
        for value in ["", "a b", "$(id) `id` $HOME", "\"'\\", "\\\n\\$", "ü*"] {
            let file = assignments(&[("A".to_owned(), value.to_owned())].into());
            let shell = Command::new("sh").arg("-c").arg(file + "printf %s \"$A\"").output();
            assert_eq!(shell.unwrap().stdout, value.as_bytes());
        }
    }
}
