//! The variables of a workspace: those that knot sets, and those of the user's login shell.

use std::{ffi::OsStr, os::unix::ffi::OsStrExt as _, path::Path, time::Duration};

use knot_protocol::agent::workspace::DevContainer;
use rustix::process::Signal;
use tokio::{io::AsyncReadExt as _, time::timeout};
use uuid::Uuid;

use crate::{
    account::Account,
    interpreter::{TemporaryFile, program},
    output::Sink,
    process::{self, Process},
    program::{CommandContext, Environment, login_shell},
    script::Shell,
};

/// How long the user's shell may take to show its variables.
const PROBE_LIMIT: Duration = Duration::from_secs(10);
/// Maximum size of its output, in bytes.
const MAX_OUTPUT: u64 = 1 << 20;
/// The variables that describe only that shell.
const TRANSIENT: [&str; 5] = ["_", "OLDPWD", "PWD", "SHLVL", "TERM"];

/// Removes `HOME` if the engine has set it for the agent, which is root. Each user then gets its own.
pub(super) fn forget_home_of_root(environment: &mut Environment) {
    let root = Account::current().home;
    environment.retain(|name, value| name != "HOME" || (*value != *root && value != "/"));
}

/// Adds the variables for scripts that start editors. The returned file has the editors' settings.
pub(super) fn export(
    container: &DevContainer,
    folder: Option<&Path>,
    context: &CommandContext,
    environment: &mut Environment,
) -> Option<TemporaryFile> {
    environment.extend(folder.map(|folder| ("KNOT_FOLDER".into(), folder.into())));
    if container.customizations.is_empty() {
        return None;
    }
    environment.insert("KNOT_EXTENSIONS".into(), container.extensions.join(" ").into());
    let file = TemporaryFile::create(&container.customizations).ok()?;
    context.give(file.path()).ok()?;
    environment.insert("KNOT_CUSTOMIZATIONS".into(), file.path().into());
    Some(file)
}

/// Returns the variables that the user's shell has if it starts with these flags.
pub(super) async fn probe(shell: &Shell, flags: &str) -> Option<Environment> {
    // Start-up files print what they like, so marks surround the variables.
    let mark = Uuid::new_v4().simple().to_string();
    let script = format!("printf {mark}; cat /proc/self/environ; printf {mark}");
    let login = login_shell(&shell.context.account())?;
    let spec = program(&[login.as_str(), flags, &script]);
    let Process { child, output, stderr, .. } =
        process::start(&spec, &shell.context, &shell.children).ok()?;
    if let Some(stderr) = stderr {
        shell.children.outputs().copy(stderr, Sink::Nowhere, Vec::new());
    }
    let read = async {
        let (mut output, mut bytes) = (output.take(MAX_OUTPUT), Vec::new());
        while output.read_buf(&mut bytes).await.ok()? > 0 {
            if let Some(variables) = between(&bytes, mark.as_bytes()) {
                return Some(parse(variables));
            }
        }
        None
    };
    let probed = timeout(PROBE_LIMIT, read).await;
    if probed.is_err() {
        child.signal(Signal::KILL);
        tracing::warn!(
            "{login} did not start in {} s: commands lack its variables",
            PROBE_LIMIT.as_secs()
        );
    }
    probed.ok()?
}

fn between<'a>(bytes: &'a [u8], mark: &[u8]) -> Option<&'a [u8]> {
    let find = |bytes: &[u8]| bytes.windows(mark.len()).position(|window| window == mark);
    let rest = bytes.get(find(bytes)? + mark.len()..)?;
    rest.get(..find(rest)?)
}

fn parse(variables: &[u8]) -> Environment {
    let pairs = variables.split(|byte| *byte == 0).filter_map(|pair| {
        let (name, value) = pair.split_at_checked(pair.iter().position(|byte| *byte == b'=')?)?;
        Some((OsStr::from_bytes(name).to_owned(), OsStr::from_bytes(value.get(1..)?).to_owned()))
    });
    pairs.filter(|(name, _)| !TRANSIENT.iter().any(|transient| name == transient)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_variables_between_the_marks_count() {
        let output = b"Welcome=1\0MARKA=b=c\nd\0PWD=/\0EMPTY=\0MARKbye";
        let found = parse(between(output, b"MARK").unwrap());
        assert_eq!(found, [("A".into(), "b=c\nd".into()), ("EMPTY".into(), "".into())].into());
        assert_eq!(between(b"MARKA=b", b"MARK"), None);
    }
}
