//! Decides which redirects the git gate follows. These are pure functions.

use knot_input::repository;
use reqwest::Url;

/// Returns the target of a redirect, unless it leaves HTTPS, or is not HTTP.
pub(super) fn target(from: &Url, location: &str) -> Option<Url> {
    let to = from.join(location).ok()?;
    (to.scheme() == "https" || (to.scheme(), from.scheme()) == ("http", "http")).then_some(to)
}

/// Returns the new address of a repository, if `to` is the same request for the same repository. `path` is the part of
/// the request below the repository, with its query.
pub(super) fn new_address(named: &repository::Url, to: &Url, path: &str) -> Option<String> {
    let address = repository::Url::parse(to.as_str().strip_suffix(path)?).ok()?;
    address.same_repository(named).then(|| address.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_follows_only_to_the_same_repository() {
        let path = "/info/refs?service=git-upload-pack";
        let (plain, secure) = ("http://git.example/team/app", "https://git.example/team/app");
        for (from, location, expected) in [
            (secure, "/team/app.git", Some("https://git.example/team/app.git")),
            (plain, secure, Some(secure)),
            (secure, plain, None),
            (secure, "/team/renamed.git", None),
            (secure, "/team/app/../other", None),
            (secure, "/sign-in?next=/team/app", None),
            (secure, "https://other.example/team/app", None),
            (secure, "https://git.example:8443/team/app", None),
            (secure, "ssh://git@git.example/team/app", None),
        ] {
            let named = repository::Url::parse(from).unwrap();
            let from = Url::parse(&format!("{from}{path}")).unwrap();
            let to = target(&from, &format!("{location}{path}"));
            let address = to.and_then(|to| new_address(&named, &to, path));
            assert_eq!(address.as_deref(), expected, "{location}");
        }
    }
}
