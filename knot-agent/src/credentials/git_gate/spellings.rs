//! Finds the addresses that mean a repository of the git gate. These are pure functions.
//!
//! git replaces addresses by their beginnings, so its configuration can list only the usual HTTP spellings.
//! [`git_http`](crate::git_http) serves the other ones, and [`crate::git_ssh`] all SSH addresses. The list serves the programs that
//! bypass `git_http`: a git with its own `GIT_EXEC_PATH`, and `git-lfs` without `git`.

use std::{collections::BTreeMap, net::SocketAddr};

use knot_input::repository::Url;

/// Returns the one address among `urls` that means the same repository as an HTTP address.
fn named<'a>(urls: &'a [String], spelling: &str) -> Option<&'a String> {
    let (scheme, rest) = spelling.split_once("://")?;
    let (authority, path) = rest.split_once('/')?;
    // The gate needs neither a user nor a password, and `Url` refuses the latter.
    let host = authority.rsplit('@').next()?;
    let url = Url::parse(&format!("{scheme}://{host}/{path}")).ok()?;
    if url.is_ssh() { None } else { url.find_in_any_case(urls) }
}

/// Returns the gate's address for a named one.
fn at_gate(gate: SocketAddr, url: &str) -> String {
    format!("http://{gate}/{}", url.replacen("://", "/", 1))
}

/// Returns the gate's address for an HTTP address, if that means one of `urls`.
pub(crate) fn gated(urls: &[String], gate: SocketAddr, spelling: &str) -> Option<String> {
    Some(at_gate(gate, named(urls, spelling)?))
}

/// Returns beginnings of addresses, each with its replacement.
///
/// git applies the longest one that matches, and cannot match the end of an address. So the beginnings of longer
/// names, such as `app-` for `app`, replace themselves. Keep the list short: Git LFS searches it for each file.
pub(crate) fn rewrites(urls: &[String], gate: SocketAddr) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for url in urls {
        let stem = url.strip_suffix(".git").unwrap_or(url);
        let gated = at_gate(gate, stem);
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
    fn case_counts_only_between_named_repositories() {
        let urls =
            ["Team/App", "team/lib", "team/Lib"].map(|path| format!("https://git.example/{path}"));
        let gated = "http://127.0.0.1:7/https/git.example/Team/App.git";
        assert_eq!(used(&urls, "https://git.example/team/app.git"), gated);
        for (path, expected) in [
            ("tEAM/aPP", Some(0)),
            ("team/lib", Some(1)),
            ("team/Lib", Some(2)),
            ("team/LIB", None),
        ] {
            let spelling = format!("https://git.example/{path}");
            assert_eq!(named(&urls, &spelling), expected.map(|n: usize| &urls[n]), "{path}");
        }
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
            ("https://oauth2:a@b@Git.Example:3000/team/money", Some(0)),
            ("https://anna@git.example:3000/team/money.git", Some(0)),
            ("https://GitHub.com:443/TEAM/App/", Some(1)),
            ("http://:@[::1]:3000/app", Some(2)),
            ("https://git.example:2/twice.git", Some(4)),
            ("ssh://git@git.example:3000/team/money", None),
            ("https://git.example/team/money", None),
            ("https://git.example:3000@other.example/team/money", None),
            ("github.com/team/app", None),
            ("../money", None),
        ] {
            assert_eq!(named(&urls, spelling), expected.map(|n: usize| &urls[n]), "{spelling}");
        }
    }
}
