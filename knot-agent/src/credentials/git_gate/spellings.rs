//! Finds the addresses that mean a repository of the git gate. These are pure functions.
//!
//! git replaces addresses by their beginnings, so its configuration can list only the usual HTTP spellings. One with a
//! user or another case must first be replaced with the [`named`] address. Otherwise git only prints advice. SSH
//! addresses need no list: [`crate::git_ssh`] serves them.

use std::{collections::BTreeMap, net::SocketAddr};

use knot_input::repository::Url;

/// Returns the one address among `urls` that means the same repository as `spelling`.
pub(crate) fn named<'a>(urls: &'a [String], spelling: &str) -> Option<&'a String> {
    // git takes `HOST/PATH` for a directory.
    Url::parse(spelling).ok().filter(|_| spelling.contains(':'))?.find_among(urls)
}

/// Returns beginnings of addresses, each with its replacement.
///
/// git applies the longest one that matches, and cannot match the end of an address. So the beginnings of longer
/// names, such as `app-` for `app`, replace themselves. Keep the list short: Git LFS searches it for each file.
pub(crate) fn rewrites(urls: &[String], gate: SocketAddr) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for url in urls {
        let stem = url.strip_suffix(".git").unwrap_or(url);
        let gated = format!("http://{gate}/{}", stem.replacen("://", "/", 1));
        let is_own = |one: &String| one == stem || named(urls, one) == Some(url);
        for spelling in [stem.to_ascii_lowercase(), stem.to_owned()].into_iter().filter(is_own) {
            let letters = ('0'..='z').filter(char::is_ascii_alphanumeric).map(String::from);
            for next in letters.chain(["-", "_", ".", ".github", ".gitlab"].map(String::from)) {
                let other = format!("{spelling}{next}");
                all.entry(other.clone()).or_insert(other);
            }
            all.insert(format!("{spelling}.git"), format!("{gated}.git"));
            all.insert(spelling, gated.clone());
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the address that git uses for `url`.
    fn used(urls: &[String], url: &str) -> String {
        let all = rewrites(urls, ([127, 0, 0, 1], 7).into());
        let found = all.iter().rfind(|(from, _)| url.starts_with(from.as_str()));
        found.map_or(url.to_owned(), |(from, to)| url.replacen(from.as_str(), to, 1))
    }

    #[test]
    fn only_the_named_repositories_lead_to_the_gate() {
        let urls = ["app2", "app.git", "app-ui"].map(|name| format!("https://git.example/{name}"));
        for name in ["app", "app/", "app.git", "app.git/info/lfs", "app2", "app-ui.git"] {
            let expected = format!("http://127.0.0.1:7/https/git.example/{name}");
            assert_eq!(used(&urls, &format!("https://git.example/{name}")), expected);
        }
        for name in ["app-docs", "apps.git", "app.wiki.git", "app.github.io", "app23"] {
            let url = format!("https://git.example/{name}");
            assert_eq!(used(&urls, &url), url);
        }
    }

    #[test]
    fn case_counts_where_the_host_may_count_it() {
        let urls =
            ["https://github.com/Team/App", "https://git.example/Team/App"].map(String::from);
        let gated = "http://127.0.0.1:7/https/github.com/Team/App.git";
        assert_eq!(used(&urls, "https://github.com/team/app.git"), gated);
        assert_eq!(used(&urls, "https://git.example/team/app"), "https://git.example/team/app");
    }

    #[test]
    fn each_spelling_has_at_most_one_named_address() {
        let urls = [
            "https://git.example:3000/team/money",
            "https://github.com/team/app.git",
            "http://[::1]:3000/app",
            "https://git.example:1/twice",
            "https://git.example:2/twice",
        ]
        .map(String::from);
        for (spelling, expected) in [
            ("ssh://git@git.example:2222/team/money.git", Some(0)),
            ("gitea@git.example:team/money", Some(0)),
            ("https://anna@git.example:3000/team/money.git", Some(0)),
            ("https://GitHub.com:443/TEAM/App/", Some(1)),
            ("ssh://git@[::1]/app", Some(2)),
            ("https://git.example:2/twice.git", Some(4)),
            ("git@git.example:twice", None),
            ("https://git.example/team/money", None),
            ("git@other.example:team/money", None),
            ("github.com/team/app", None),
            ("../money", None),
        ] {
            assert_eq!(named(&urls, spelling), expected.map(|n: usize| &urls[n]), "{spelling}");
        }
    }
}
