//! Starters: template files for common stacks, which the pages and the `knot` command offer.

/// A template file to start from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Starter {
    /// The name of the template in the file.
    pub name: &'static str,
    /// The name of the stack, for users.
    pub title: &'static str,
    /// The template file.
    pub file: &'static str,
}

macro_rules! starters {
    ($($name:literal = $title:literal,)+) => {
        &[$(Starter {
            name: $name,
            title: $title,
            file: include_str!(concat!("../starters/", $name, ".yaml")),
        }),+]
    };
}

impl Starter {
    /// The starters that knot lists.
    pub const ALL: &[Self] = starters![
        "repository" = "Any repository",
        "sandbox" = "For a coding agent",
        "node" = "Node.js",
        "python" = "Python",
        "go" = "Go",
        "rust" = "Rust",
        "java" = "Java",
        "ruby" = "Ruby",
        "minimal" = "Debian",
    ];

    /// Starters of earlier releases, whose names keep working.
    const UNLISTED: &[Self] = starters!["code-server" = "Editor in the browser",];

    /// Returns the starter with this name, even if it is no longer listed.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL
            .iter()
            .chain(Self::UNLISTED)
            .find(|starter| starter.name.eq_ignore_ascii_case(name))
            .copied()
    }

    /// Returns the value of a top-level field that takes one line, such as `image`.
    pub fn field(&self, name: &str) -> &'static str {
        let value = |line: &'static str| line.strip_prefix(name)?.strip_prefix(": ");
        self.file.lines().find_map(value).unwrap_or_default()
    }
}
