//! The patterns of a file `.dockerignore`.

/// The rules of one file. The last one that matches a path, or a directory above it, decides.
#[derive(Debug)]
pub(super) struct Ignore(Vec<Rule>);

#[derive(Debug)]
struct Rule {
    /// The parts of the pattern between slashes.
    parts: Vec<Vec<char>>,
    is_exception: bool,
}

impl Ignore {
    pub(super) fn parse(text: &str) -> Self {
        let rule = |line: &str| {
            let line = line.trim();
            let pattern = line.strip_prefix('!').map(str::trim);
            let mut parts = Vec::new();
            for part in pattern.unwrap_or(line).split('/') {
                match part {
                    "" | "." => {}
                    ".." => drop(parts.pop()),
                    // `**.go` crosses directories too.
                    _ => match part.strip_prefix("**").filter(|rest| !rest.is_empty()) {
                        Some(rest) => {
                            parts.extend([vec!['*'; 2], format!("*{rest}").chars().collect()])
                        }
                        None => parts.push(part.chars().collect()),
                    },
                }
            }
            (!parts.is_empty()).then_some(Rule { parts, is_exception: pattern.is_some() })
        };
        Self(text.lines().filter(|line| !line.starts_with('#')).filter_map(rule).collect())
    }

    /// Returns whether a relative path is left out.
    pub(super) fn excludes(&self, path: &str) -> bool {
        let names: Vec<Vec<char>> = path.split('/').map(|name| name.chars().collect()).collect();
        self.0
            .iter()
            .rfind(|rule| begins(&rule.parts, &names))
            .is_some_and(|rule| !rule.is_exception)
    }

    /// Returns whether something below an excluded directory can be included.
    pub(super) fn has_exceptions(&self) -> bool {
        self.0.iter().any(|rule| rule.is_exception)
    }
}

/// Returns whether a pattern matches the first names of a path.
fn begins(parts: &[Vec<char>], names: &[Vec<char>]) -> bool {
    match (parts.split_first(), names.split_first()) {
        (None, _) => true,
        (Some(_), None) => false,
        (Some((part, rest)), Some((_, below))) if *part == ['*'; 2] => {
            begins(rest, names) || begins(parts, below)
        }
        (Some((part, rest)), Some((name, below))) => matches(part, name) && begins(rest, below),
    }
}

/// Returns whether a pattern with `*`, `?`, `[…]` and `\` matches a name.
fn matches(pattern: &[char], name: &[char]) -> bool {
    match (pattern, name) {
        ([], _) => name.is_empty(),
        (['*', rest @ ..], _) => {
            (0..=name.len()).filter_map(|skipped| name.get(skipped..)).any(|end| matches(rest, end))
        }
        (['?', rest @ ..], [_, end @ ..]) => matches(rest, end),
        (['[', rest @ ..], [letter, end @ ..]) => {
            let mut halves = rest.splitn(2, |other| *other == ']');
            let (Some(class), Some(rest)) = (halves.next(), halves.next()) else { return false };
            let is_listed = match class {
                ['^', class @ ..] => !contains(class, *letter),
                class => contains(class, *letter),
            };
            is_listed && matches(rest, end)
        }
        (['\\', wanted, rest @ ..] | [wanted, rest @ ..], [letter, end @ ..]) => {
            wanted == letter && matches(rest, end)
        }
        (_, []) => false,
    }
}

fn contains(class: &[char], letter: char) -> bool {
    match class {
        [] => false,
        [first, '-', last, rest @ ..] => {
            (*first..=*last).contains(&letter) || contains(rest, letter)
        }
        [one, rest @ ..] => *one == letter || contains(rest, letter),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_mean_to_docker() {
        for (rules, path, is_excluded) in [
            ("target", "target/debug/a", true),
            ("target", "src/target", false),
            ("/target/", "target", true),
            ("*/temp*", "a/temporary.txt", true),
            ("*/temp*", "a/b/temporary.txt", false),
            ("**/*.go", "main.go", true),
            ("**.go", "a/b/main.go", true),
            ("a/**/c", "a/c", true),
            ("a/**", "a", false),
            ("temp?", "tempa", true),
            ("[a-c]x\r\n", "bx", true),
            ("[^a-c]x", "bx", false),
            (r"\*", "a", false),
            ("# a\n", "# a", false),
            ("*.md\n!README*.md\nREADME-secret.md", "README.md", false),
            ("*.md\n!README*.md\nREADME-secret.md", "README-secret.md", true),
            ("*\n!src/keep", "src/keep/a", false),
        ] {
            assert_eq!(Ignore::parse(rules).excludes(path), is_excluded, "{rules:?} on {path}");
        }
    }
}
