//! Rewrites advice for a terminal inside the space, which lacks the full `knot` command.

use knot_input::advice::replace_commands;

/// The place in the web interface that does what a command does.
const PLACES: [(&str, &str); 10] = [
    ("space rebuild", "Rebuild on the space's page"),
    ("space restart", "Restart on the space's page"),
    ("space start", "Start on the space's page"),
    ("space logs", "the tab Logs of the space's page"),
    ("space consent", "the banner on the space's page"),
    ("space ", "the tab Settings of the space's page"),
    ("backup ", "the tab Backups of the space's page"),
    ("volume ", "the page Volumes"),
    ("secret ", "the page Git and secrets"),
    ("host-policy ", "the page Host policy"),
];

/// Replaces each `knot` command by its place in the web interface.
pub(crate) fn without_commands(text: &str) -> String {
    replace_commands(text, |command| {
        let found = PLACES.iter().find(|(words, _)| command.starts_with(words));
        Some(found.map_or("knot's web interface", |(_, place)| *place))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_names_pages_in_place_of_commands() {
        let advice = "`make` failed; run `knot space rebuild dev`, or see `knot space logs -f dev` or `knot x`; `knot ";
        assert_eq!(
            without_commands(advice),
            "`make` failed; use Rebuild on the space's page, or see the tab Logs of the space's page or knot's web interface; `knot "
        );
    }
}
