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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_starter_that_moves_the_home_of_an_installer_has_its_programs_in_the_path() {
        let mut moved = 0;
        for starter in Starter::ALL.iter().chain(Starter::UNLISTED) {
            let path = Vec::from_iter(starter.field("  PATH").split(':'));
            let variables = starter.file.lines().filter_map(|line| line.split_once(": /root/"));
            for (name, home) in variables.filter(|(name, _)| name.trim() != "PATH") {
                let programs = format!("/root/{home}/bin");
                assert!(path.contains(&programs.as_str()), "{}:{name}", starter.name);
                moved += 1;
            }
        }
        assert_ne!(moved, 0);
    }
}
