//! The cookies in which a browser keeps its causality token.
//!
//! A browser keeps the cookie of the response that arrives last. That can be the response to a read
//! which it sent before a write, and whose token lacks this write. So the latest writes are also in a
//! second cookie, which reads leave alone. Two writes at the same time would still replace each other
//! there, so each write also gets one of several small cookies.
//!
//! With these cookies, the headers of a response can exceed 4 KiB. So a proxy must accept 32 KiB.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use axum::http::{HeaderMap, HeaderValue};
use knot_core::{clock::Timestamp, replica::Seen};
use knot_server_state::{
    app::{App, cluster::members},
    auth::cookies::cookie,
};

/// How long a browser keeps the cookies, in seconds: as long as an entry counts.
const LIFETIME: u64 = 60 * 60;
/// The number of servers that have small cookies of their own. Further servers share them.
const SERVERS: usize = 4;
/// The number of small cookies that each server uses in turn.
const TURNS: usize = 3;

/// A cookie with a causality token.
#[derive(Clone, Copy)]
pub(super) enum TokenCookie {
    /// All that the browser has seen.
    Seen,
    /// The browser's latest writes.
    Written,
    /// One write.
    Single(usize),
}

impl TokenCookie {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        (0..SERVERS * TURNS).map(Self::Single).chain([Self::Written, Self::Seen])
    }

    /// Returns the cookie for the next write through this server.
    pub(super) fn next_single(app: &App) -> Self {
        static TURN: AtomicUsize = AtomicUsize::new(0);
        let me = app.replica.me().0;
        let earlier = members(app).iter().filter(|server| server.id().uuid() < me).count();
        Self::Single(earlier % SERVERS * TURNS + TURN.fetch_add(1, Relaxed) % TURNS)
    }

    /// Returns the token in a request's cookie. An invalid one is ignored, since no user wrote it.
    pub(super) fn read(self, headers: &HeaderMap, https: bool) -> Option<Seen> {
        Seen::from_text(cookie(headers, &self.name(https))?, Timestamp::now()).ok()
    }

    /// Returns the `Set-Cookie` header with as many entries of a token as fit.
    pub(super) fn set(self, seen: &Seen, https: bool) -> Option<HeaderValue> {
        // Browsers silently drop much longer cookies, and proxies refuse more than 8 KiB of them.
        let limit = match self {
            Self::Seen => 3_500,
            Self::Written => 700,
            Self::Single(_) => 230,
        };
        self.header(&seen.to_short_text(limit), LIFETIME, https)
    }

    /// Returns the `Set-Cookie` header that deletes the cookie.
    pub(super) fn clear(self, https: bool) -> Option<HeaderValue> {
        self.header("", 0, https)
    }

    fn header(self, text: &str, seconds: u64, https: bool) -> Option<HeaderValue> {
        let (name, secure) = (self.name(https), if https { "; Secure" } else { "" });
        format!("{name}={text}; Path=/; HttpOnly; SameSite=Lax; Max-Age={seconds}{secure}")
            .parse()
            .ok()
    }

    fn name(self, https: bool) -> String {
        // Pages on neighbouring host names cannot set a cookie with this prefix.
        let prefix = if https { "__Host-" } else { "" };
        match self {
            Self::Seen => format!("{prefix}knot_causality"),
            Self::Written => format!("{prefix}knot_written"),
            Self::Single(number) => format!("{prefix}knot_written_{number}"),
        }
    }
}

/// Returns the `Set-Cookie` headers that delete the cookies, for a user who signs out.
pub fn clear_cookies(https: bool) -> impl Iterator<Item = HeaderValue> {
    TokenCookie::all().filter_map(move |cookie| cookie.clear(https))
}
