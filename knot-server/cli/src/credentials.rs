//! Shared by the commands for sessions, API tokens and SSH keys: the option `--user`, and how to
//! print expiry times.

use clap::Args;
use knot_api::routes::{self, Entry, Target};

use super::time::{in_words, parse_rfc3339};

/// The user whose credentials a command shows or ends.
#[derive(Debug, Default, Args)]
pub(crate) struct Owner {
    /// Name or id of another user; requires the permission `users` [default: you]
    #[arg(long = "user", value_name = "NAME")]
    user: Option<String>,
}

impl Owner {
    /// Returns the other user; `None` if the credentials are the caller's own.
    pub(crate) fn other(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// Returns the caller's own route, or the route for the other user.
    pub(crate) fn all(&self, own: Entry<0>, other: Entry<1>) -> Target {
        self.other().map_or_else(|| own.at([]), |user| other.at([user]))
    }

    /// Like [`Self::all`], for one credential.
    pub(crate) fn one(&self, own: Entry<1>, other: Entry<2>, id: &str) -> Target {
        self.other().map_or_else(|| own.at([id]), |user| other.at([user, id]))
    }

    /// Returns the route that lists the user's credentials.
    pub(crate) fn credentials(&self) -> Target {
        self.all(routes::LIST_MY_CREDENTIALS, routes::LIST_USER_CREDENTIALS)
    }
}

/// Returns when something expires, such as `in 3 days`. `at` is its expiry time (RFC 3339), and `now`
/// the server's time in seconds since 1970. If either is unknown, returns `at`.
pub(crate) fn expiry(at: &str, now: Option<i64>) -> String {
    let (Some(expires), Some(now)) = (parse_rfc3339(at), now) else { return at.to_owned() };
    match u64::try_from(expires.saturating_sub(now)) {
        Ok(left @ 1..) => format!("in {}", in_words(left)),
        _ => "expired".to_owned(),
    }
}

/// Like [`expiry`], but returns `never` if there is no expiry time.
pub(crate) fn expiry_or_never(at: Option<&str>, now: Option<i64>) -> String {
    at.map_or_else(|| "never".to_owned(), |at| expiry(at, now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_the_callers_own_unless_another_user_is_named() {
        let own = Owner::default().one(routes::END_MY_SESSION, routes::END_USER_SESSION, "a");
        assert_eq!(own.unescaped_path(), "/api/v1/me/sessions/a");
        let owner = Owner { user: Some("anna".to_owned()) };
        assert_eq!(owner.credentials().unescaped_path(), "/api/v1/users/anna/credentials");
    }

    #[test]
    fn expiry_is_relative_to_the_servers_clock() {
        let (at, seconds) = ("2026-11-22T14:39:05Z", 1_795_358_345);
        assert_eq!(expiry(at, Some(seconds - 3600)), "in 60 minutes");
        for (left, words) in [(1, "1 second"), (36_000, "10 hours"), (259_199, "3 days")] {
            assert_eq!(expiry(at, Some(seconds - left)), format!("in {words}"));
        }
        assert_eq!(expiry(at, Some(seconds)), "expired");
        assert_eq!(expiry(at, Some(seconds + 1)), "expired");
        assert_eq!(expiry(at, None), at);
    }
}
