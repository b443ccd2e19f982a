//! The shell code that restores a space's `PATH` in login shells.
//!
//! Many images have an `/etc/profile` that replaces `PATH`. The agent, or the driver if the agent
//! may not write there, stores [`SCRIPT`] as [`FILE`], which `/etc/profile` reads afterwards.

/// Environment variable with the `PATH` of the image or the template.
pub const PATH_VARIABLE: &str = "KNOT_PATH";

/// Where [`SCRIPT`] belongs. The name sorts before the image's own files, which may extend `PATH`.
pub const FILE: &str = "/etc/profile.d/00-knot-path.sh";

/// One line for POSIX shells that sets `PATH` to [`PATH_VARIABLE`]. Other directories stay: in front if
/// they were before `/usr/bin` and `/bin`, and else at the end.
pub const SCRIPT: &str = concat!(
    r#"if [ -n "${KNOT_PATH-}" ] && [ -z "${knot_added+set}" ]; then "#,
    r#"knot_added= knot_last= knot_past= knot_rest=$PATH:; "#,
    r#"while [ -n "$knot_rest" ]; do "#,
    r#"case :$KNOT_PATH: in *:"${knot_rest%%:*}":*) ;; "#,
    r#"*) if [ -n "$knot_past" ]; then knot_last=$knot_last:${knot_rest%%:*}; "#,
    r#"else knot_added=$knot_added${knot_rest%%:*}:; fi ;; esac; "#,
    r#"case $knot_rest in /usr/bin:*|/bin:*) knot_past=1 ;; esac; "#,
    r#"knot_rest=${knot_rest#*:}; "#,
    r#"done; "#,
    r#"PATH=$knot_added$KNOT_PATH$knot_last; unset knot_last knot_past knot_rest; "#,
    "fi",
);

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn the_path_of_the_space_returns_and_additions_keep_their_side() {
        for (own, found, expected) in [
            ("/opt/tool:/bin", "/home/a b:/bin:/*", "/home/a b:/opt/tool:/bin:/*"),
            ("/opt/tool:/usr/bin", "/usr/bin:/opt/last:/opt/tool", "/opt/tool:/usr/bin:/opt/last"),
            ("/opt/tool:/usr/bin", "/opt/tool:/opt/new:/usr/bin", "/opt/new:/opt/tool:/usr/bin"),
            ("/opt/tool:/bin", "/opt/other", "/opt/other:/opt/tool:/bin"),
            ("", "/home/a b:/bin:/*", "/home/a b:/bin:/*"),
        ] {
            let script = format!("set -eu; PATH='{found}'; {SCRIPT}; printf %s \"$PATH\"");
            let shell = Command::new("sh").args(["-c", &script]).env(PATH_VARIABLE, own).output();
            assert_eq!(String::from_utf8(shell.unwrap().stdout).unwrap(), expected);
        }
    }
}
