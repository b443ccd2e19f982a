//! Decides which redirects the git gate follows. These are pure functions.

use knot_input::repository;

/// Returns whether a redirect may lead from one scheme to another. It must not leave HTTPS, and must be HTTP.
pub(super) fn is_allowed(from: &str, to: &str) -> bool {
    to == "https" || (from, to) == ("http", "http")
}

/// Returns the new address of a repository, if `to` is the same request for the same repository. `path` is the part of
/// the request below the repository, with its query.
pub(super) fn new_address(named: &repository::Url, to: &str, path: &str) -> Option<String> {
    let address = repository::Url::parse(to.strip_suffix(path)?).ok()?;
    address.same_repository(named).then(|| address.to_string())
}

#[cfg(test)]
mod tests {
    use reqwest::Url;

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
            let to = from.join(&format!("{location}{path}")).unwrap();
            let address = new_address(&named, to.as_str(), path)
                .filter(|_| is_allowed(from.scheme(), to.scheme()));
            assert_eq!(address.as_deref(), expected, "{location}");
        }
    }
}
