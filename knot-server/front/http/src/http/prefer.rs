//! The header `prefer` of RFC 7240, with which clients ask for optional behaviour.

use axum::http::{HeaderMap, HeaderName};

/// The header that names the preferences that a server has honoured.
pub(crate) const PREFERENCE_APPLIED: HeaderName = HeaderName::from_static("preference-applied");

/// Returns the value of a preference, which is empty if it has none. Names are case-insensitive, the
/// first occurrence counts, and parameters are ignored.
pub(crate) fn preference(headers: &HeaderMap, name: &str) -> Option<String> {
    let lists = headers.get_all("prefer").iter().filter_map(|value| value.to_str().ok());
    lists.flat_map(|list| split(list, ',')).find_map(|item| {
        let preference = split(item, ';').next()?;
        let (found, value) = preference.split_once('=').unwrap_or((preference, ""));
        found.trim().eq_ignore_ascii_case(name).then(|| unquote(value.trim()))
    })
}

/// Splits at each separator outside quoted strings.
fn split(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let (mut quoted, mut escaped) = (false, false);
    text.split(move |c| {
        quoted ^= c == '"' && !escaped;
        escaped = quoted && c == '\\' && !escaped;
        c == separator && !quoted
    })
}

fn unquote(value: &str) -> String {
    let Some(inner) = value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) else {
        return value.to_owned();
    };
    let mut characters = inner.chars();
    let next =
        || characters.next().and_then(|c| if c == '\\' { characters.next() } else { Some(c) });
    std::iter::from_fn(next).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preferences_are_found_in_lists_and_in_several_headers() {
        for (lists, expected) in [
            (&["wait"][..], Some("")),
            (&["respond-async, WAIT = 10 ;unit=s"], Some("10")),
            (&["respond-async", ",wait=1", "wait=2"], Some("1")),
            (&[r#"note="a\", wait=1; b", wait="2\"""#], Some("2\"")),
            (&["waiting, other;wait, other=wait"], None),
            (&[], None),
        ] {
            let mut headers = HeaderMap::new();
            for list in lists {
                headers.append("prefer", list.parse().unwrap());
            }
            assert_eq!(preference(&headers, "wait").as_deref(), expected, "{lists:?}");
        }
    }
}
