//! The shell code that restores a space's `PATH` in login shells.
//!
//! Many images have an `/etc/profile` that replaces `PATH`. The agent, or the driver if the agent
//! may not write there, stores [`SCRIPT`] as [`FILE`], which `/etc/profile` reads afterwards.

/// Environment variable with the `PATH` of the image or the template.
pub const PATH_VARIABLE: &str = "KNOT_PATH";

/// Where [`SCRIPT`] belongs. The name sorts before the image's own files, which may extend `PATH`.
pub const FILE: &str = "/etc/profile.d/00-knot-path.sh";

/// One line for POSIX shells that sets `PATH` to [`PATH_VARIABLE`]. Other directories stay in front.
pub const SCRIPT: &str = concat!(
    r#"if [ -n "${KNOT_PATH-}" ] && [ -z "${knot_added+set}" ]; then "#,
    r#"knot_added= knot_rest=$PATH:; "#,
    r#"while [ -n "$knot_rest" ]; do "#,
    r#"case :$KNOT_PATH: in *:"${knot_rest%%:*}":*) ;; "#,
    r#"*) knot_added=$knot_added${knot_rest%%:*}: ;; esac; "#,
    r#"knot_rest=${knot_rest#*:}; "#,
    r#"done; "#,
    r#"PATH=$knot_added$KNOT_PATH; unset knot_rest; "#,
    "fi",
);

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn the_path_of_the_space_returns_and_additions_stay() {
        let script = format!("set -eu; PATH='/home/a b:/bin:/*'; {SCRIPT}; echo \"$PATH\"");
        let path = |own: &str| {
            let shell = Command::new("sh").args(["-c", &script]).env(PATH_VARIABLE, own).output();
            String::from_utf8(shell.unwrap().stdout).unwrap()
        };
        assert_eq!(path("/opt/tool:/bin"), "/home/a b:/*:/opt/tool:/bin\n");
        assert_eq!(path(""), "/home/a b:/bin:/*\n");
    }
}
