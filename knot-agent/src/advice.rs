//! Rewrites advice for a terminal inside the space, which lacks the full `knot` command.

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

/// Replaces each `knot` command between backticks by its place in the web interface. A command that the text names as
/// an alternative to a page is left out.
pub(crate) fn without_commands(text: &str) -> String {
    let (mut rewritten, mut rest) = (String::new(), text);
    while let Some((before, (command, after))) = rest
        .split_once("`knot ")
        .and_then(|(before, quoted)| Some((before, quoted.split_once('`')?)))
    {
        let place = PLACES.iter().find(|(words, _)| command.starts_with(words));
        rest = after;
        if let Some(page) = before.strip_suffix(", or with ").or(before.strip_suffix(", or run "))
            && names_page(page)
        {
            rewritten += page;
            continue;
        }
        match before.strip_suffix("run ") {
            Some(before) => rewritten.extend([before, "use "]),
            None => rewritten += before,
        }
        rewritten += place.map_or("knot's web interface", |(_, place)| place);
    }
    rewritten + rest
}

/// Returns whether the last clause of a text names a page.
fn names_page(text: &str) -> bool {
    text.rsplit("; ").next().is_some_and(|clause| clause.split(' ').any(|word| word == "page"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_that_names_its_page_loses_the_command() {
        for (advice, expected) in [
            ("add one on the page X, or with `knot secret add`; go", "add one on the page X; go"),
            ("agree on its page, or run `knot space consent a`", "agree on its page"),
            ("no page; wait, or run `knot volume ls`", "no page; wait, or use the page Volumes"),
        ] {
            assert_eq!(without_commands(advice), expected);
        }
    }

    #[test]
    fn advice_names_pages_in_place_of_commands() {
        let advice = "`make` failed; run `knot space rebuild dev`, or see `knot space logs -f dev` or `knot x`; `knot ";
        assert_eq!(
            without_commands(advice),
            "`make` failed; use Rebuild on the space's page, or see the tab Logs of the space's page or knot's web interface; `knot "
        );
    }
}
