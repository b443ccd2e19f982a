//! Rewrites advice for users who have only a browser.
//!
//! Homes and agents of every version write their messages for the `knot` command, so pages translate them. So do the
//! API's responses to the scripts of pages: see [`controls`](crate::http::controls).

use knot_input::advice::replace_commands;

/// The first words of a command, an option that it must have, and the control that does the same. The first match
/// counts. Commands for admins, and those that work on the user's computer, have no entry.
const CONTROLS: &[(&str, &str, &str)] = &[
    ("space restart", "--empty-volumes", "the button Empty volumes of the service"),
    ("space restart", "--service", "the button Restart of the service"),
    ("space restart", "", "the button Restart"),
    ("space rebuild", "", "the button Rebuild"),
    ("space start", "--with-empty-volumes", "the button Start with empty volumes"),
    ("space start", "", "the button Start"),
    ("space stop", "", "the button Stop"),
    ("space continue", "", "the button Continue on the space's page"),
    ("space extend", "", "the button Extend on the space's page"),
    ("space show", "", "the space's page"),
    ("space consent", "", "the button Allow secrets"),
    ("space share", "", "the tab Sharing"),
    ("space unshare", "", "the tab Sharing"),
    ("space forward", "", "Forward port in the tab Settings"),
    ("space take-over", "", "the button Take over"),
    ("space agent-command", "", "the link in the tab Overview"),
    ("space services", "", "the tab Overview"),
    ("space parameters", "", "Parameters in the tab Settings"),
    ("space recover", "", "Recover in the tab Settings"),
    ("space copy", "", "the tab Settings"),
    ("space discard", "", "Discard files on the page Recently deleted"),
    ("space logs", "", "the tab Logs"),
    ("exec", "--service", "the button Terminal of the service"),
    ("logs", "--service", "the button Log of the service"),
    ("logs", "", "the tab Logs"),
    ("port list", "", "the tab Overview"),
    ("port share", "", "the tab Sharing"),
    ("backup ls", "", "the tab Backups"),
    ("backup files", "", "the tab Backups"),
    ("backup now", "", "the button Back up now"),
    ("backup get", "", "the tab Backups"),
    ("backup restore", "", "the tab Backups"),
    ("backup rm", "", "the tab Backups"),
    ("volume ls", "", "the page Volumes"),
    ("volume attach", "", "Attach on the page Volumes"),
    ("volume delete", "", "Delete on the page Volumes"),
    ("undelete", "", "the page Recently deleted"),
    ("secret", "", "the page Git and secrets"),
];

/// Replaces each `knot` command by the control that does the same, if there is one.
pub fn with_controls(message: &str) -> String {
    replace_commands(message, control_for)
}

fn control_for(command: &str) -> Option<&'static str> {
    let has = |option: &str| option.is_empty() || command.split(' ').any(|word| word == option);
    let begins = |words: &str| {
        command.strip_prefix(words).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    };
    let found = CONTROLS.iter().find(|(words, option, _)| begins(words) && has(option));
    // No page recovers all spaces of a node, or lists a template's secrets among the user's.
    found.filter(|_| !has("--node") && !has("--template")).map(|(_, _, control)| *control)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controls_replace_the_commands_that_a_page_can_do() {
        for (message, expected) in [
            ("`make` failed; run `knot space rebuild a`", "`make` failed; use the button Rebuild"),
            ("add one on the page, or with `knot secret add X`; go", "add one on the page; go"),
            ("agree on its page, or run `knot space consent a`", "agree on its page"),
            ("no page; wait, or run `knot space stop a`", "no page; wait, or use the button Stop"),
            (
                "reach it with `knot exec a --service db`",
                "reach it with the button Terminal of the service",
            ),
            (
                "try again with `knot space restart a --service db`",
                "try again with the button Restart of the service",
            ),
        ] {
            assert_eq!(with_controls(message), expected);
        }
        for kept in [
            "let an admin run `knot space recover --node n`",
            "run `knot space fetch a`, or `knot port-forward a 80`",
            "an open `knot space start",
        ] {
            assert_eq!(with_controls(kept), kept);
        }
    }
}
