//! Redirect targets that cannot leave this server.

use std::fmt;

/// A path with an optional query that every browser resolves to this server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalPath(String);

impl LocalPath {
    /// Returns the path of the start page.
    #[must_use]
    pub fn root() -> Self {
        Self("/".to_owned())
    }

    /// Parses a path such as the `next` parameter of the sign-in page. Returns `None` if a browser
    /// could read it as another server.
    ///
    /// Browsers treat `\` as `/` and drop tabs and line breaks. So `/\host` and `/<tab>/host`
    /// name another server.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let plain = text.chars().all(|character| character != '\\' && !character.is_control());
        let local = text.starts_with('/') && !text.starts_with("//");
        (plain && local && text.len() <= 2048).then(|| Self(text.to_owned()))
    }
}

impl fmt::Display for LocalPath {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_on_this_server_is_accepted_with_its_query() {
        for path in ["/", "/templates/new", "/spaces/1/terminal?renderer=dom", "/a//b"] {
            assert_eq!(LocalPath::parse(path).map(|path| path.to_string()).as_deref(), Some(path));
        }
    }

    #[test]
    fn paths_that_may_name_another_server_are_rejected() {
        for text in [
            "",
            "spaces",
            "//evil.example",
            "/\\evil.example",
            "/\t/evil.example",
            "/\n/evil.example",
            "https://evil.example/",
            "javascript:alert(1)",
            "\\\\evil.example",
            " //evil.example",
        ] {
            assert_eq!(LocalPath::parse(text), None, "{text:?}");
        }
    }
}
