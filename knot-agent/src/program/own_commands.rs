//! Adds the agent's own commands to an environment. They never replace a program or a choice of the user.

use std::{
    env,
    ffi::{OsStr, OsString},
    path::Path,
};

use super::{Environment, is_executable};

/// Environment variable with the path of the agent's socket. The commands are in the same directory.
pub(crate) const SOCKET_VARIABLE: &str = "KNOT_SOCKET";
/// The name of `code --wait`.
pub(crate) const EDITOR: &str = "knot-editor";
/// The programs that git runs if nothing names an editor.
const DEFAULT_EDITORS: [&str; 2] = ["editor", "vi"];

/// Appends the directory of the commands to `PATH`, and sets `EDITOR` if there is no other editor.
pub(super) fn add(environment: &mut Environment) {
    let value = |name: &str| environment.get(OsStr::new(name)).cloned().unwrap_or_default();
    let [socket, mut path, editor] = [SOCKET_VARIABLE, "PATH", "EDITOR"].map(value);
    let Some(own) = Path::new(&socket).parent() else { return };
    if editor.is_empty() || editor == EDITOR {
        let exists = |name: &str| env::split_paths(&path).any(|at| is_executable(&at.join(name)));
        match DEFAULT_EDITORS.into_iter().any(exists) {
            true => environment.remove(OsStr::new("EDITOR")),
            false => environment.insert("EDITOR".into(), EDITOR.into()),
        };
    }
    if env::split_paths(&path).all(|directory| directory != own) {
        path.push(":");
        path.push(own);
        environment.insert(OsString::from("PATH"), path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commands_come_last_and_any_other_editor_wins() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().to_str().unwrap();
        let editor_after = |editor: &str| {
            let pairs = [(SOCKET_VARIABLE, "/own/socket"), ("PATH", path), ("EDITOR", editor)];
            let mut all = Environment::from(pairs.map(|(name, value)| (name.into(), value.into())));
            add(&mut all);
            add(&mut all);
            assert_eq!(all[OsStr::new("PATH")].to_str().unwrap(), format!("{path}:/own"));
            all.remove(OsStr::new("EDITOR")).unwrap_or_default()
        };
        assert_eq!(["", "nano"].map(editor_after), [EDITOR, "nano"]);
        std::os::unix::fs::symlink("/bin/sh", directory.path().join("vi")).unwrap();
        assert_eq!(["", EDITOR, "nano"].map(editor_after), ["", "", "nano"]);
    }
}
