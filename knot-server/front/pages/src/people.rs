//! Colours and initials, which help users to recognise each other and their templates.

/// The number of hues in the style sheet.
const HUES: u32 = 8;

/// Returns the hue for a name, from 1 to 8.
pub(super) fn hue(name: &str) -> u32 {
    name.bytes().map(u32::from).fold(0, u32::wrapping_add) % HUES + 1
}

/// Returns the initials of a user name: of its first two parts, or else its first two letters.
pub(super) fn initials(name: &str) -> String {
    let mut parts = name.split(['.', '-', '_']).filter_map(|part| part.chars().next());
    let initials: String = match (parts.next(), parts.next()) {
        (Some(first), Some(second)) => [first, second].into_iter().collect(),
        _ => name.chars().take(2).collect(),
    };
    initials.to_uppercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn initials_are_those_of_both_names_or_the_first_two_letters() {
        for (name, expected) in
            [("maya", "MA"), ("anna.berg", "AB"), ("jo-ann_lee", "JA"), ("x", "X"), ("", "")]
        {
            assert_eq!(initials(name), expected, "{name}");
        }
    }

    #[test]
    fn every_name_has_one_of_the_style_sheets_hues() {
        assert!(["", "anna", "bert", "ÿÿÿÿ"].into_iter().all(|name| (1..=8).contains(&hue(name))));
        assert_ne!(hue("dev-1"), hue("dev-2"));
    }
}
