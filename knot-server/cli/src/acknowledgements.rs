//! Asks servers to respond to a write only once several of them hold it, and warns if fewer do.

use std::cell::Cell;
use std::io::{self, Write as _};

use knot_api::{COPIES_HEADER, COPIES_WANTED_HEADER, MAX_COPIES, PREFER_COPIES};
use reqwest::header::HeaderMap;
use reqwest::{Method, RequestBuilder};

/// The number of copies that the user has asked for.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    /// `None` for the cluster's default.
    wanted: Option<u64>,
    has_warned: Cell<bool>,
}

impl Copies {
    pub(crate) fn new(wanted: Option<u64>) -> Self {
        Self { wanted, has_warned: Cell::new(false) }
    }

    /// Adds the preference to a request. Servers ignore it if the request writes nothing.
    pub(crate) fn ask(&self, request: RequestBuilder) -> RequestBuilder {
        match self.wanted {
            Some(wanted) => request.header("prefer", format!("{PREFER_COPIES}={wanted}")),
            None => request,
        }
    }

    /// Prints a line to stderr if a successful write has too few copies, once for each command.
    pub(crate) fn check(&self, method: &Method, response: &HeaderMap) {
        if !method.is_safe()
            && let Some(warning) = Self::warning(response)
            && !self.has_warned.replace(true)
        {
            // The write has succeeded, even if stderr is closed.
            let _ = writeln!(io::stderr(), "knot: {warning}");
        }
    }

    fn warning(response: &HeaderMap) -> Option<String> {
        let number = |name: &str| response.get(name)?.to_str().ok()?.parse::<u64>().ok();
        let wanted = number(COPIES_WANTED_HEADER)?;
        let copies = number(COPIES_HEADER).filter(|copies| *copies < wanted)?;
        Some(format!(
            "the change is saved, but on only {copies} of {wanted} servers so far; see `knot server ls`"
        ))
    }
}

/// Parses a number of copies.
pub(crate) fn parse(text: &str) -> Result<u64, String> {
    let copies = text.parse().ok().filter(|copies| (1..=MAX_COPIES).contains(copies));
    copies.ok_or_else(|| format!("expected a number from 1 to {MAX_COPIES}"))
}
