//! The parts that all pages have. Each is a template of its own: askama would otherwise copy its code into every page.

use askama::{Template, filters::HtmlSafe};
use knot_server_http::html::advice::with_controls;

use crate::Chrome;

impl Chrome {
    pub(crate) fn head(&self) -> Head<'_> {
        Head { chrome: self }
    }

    pub(crate) fn sidebar<'a>(&'a self, section: &'a str) -> Sidebar<'a> {
        Sidebar { chrome: self, section }
    }
}

/// The styles and scripts in the head of a page.
#[derive(Template)]
#[template(path = "head.html")]
pub(crate) struct Head<'a> {
    chrome: &'a Chrome,
}

/// The navigation of a signed-in user, with its dialogs.
#[derive(Template)]
#[template(path = "sidebar.html")]
pub(crate) struct Sidebar<'a> {
    chrome: &'a Chrome,
    /// The entry that the page belongs to, such as `spaces`; empty for none.
    section: &'a str,
}

/// The place for messages, and the forms that scripts fill in for them.
#[derive(Template)]
#[template(path = "messages.html")]
pub(crate) struct Messages;

/// An icon of `icons.svg`.
#[derive(Template)]
#[template(
    ext = "html",
    source = r#"<svg class="icon" aria-hidden="true"><use href="{{ crate::static_url("icons.svg") }}#{{ name }}"/></svg>"#
)]
pub(crate) struct Icon<'a> {
    name: &'a str,
}

impl<'a> Icon<'a> {
    pub(crate) fn new(name: &'a str) -> Self {
        Self { name }
    }
}

// Their templates have escaped all values.
impl HtmlSafe for Head<'_> {}
impl HtmlSafe for Sidebar<'_> {}
impl HtmlSafe for Messages {}
impl HtmlSafe for Icon<'_> {}

/// Splits a message at its backticks, and says of each part whether it is code. A single backtick stays.
/// Controls take the place of the commands that a page can do.
pub(crate) fn code_parts(message: &str) -> Vec<(String, bool)> {
    let message = with_controls(message);
    let (mut parts, mut rest) = (Vec::new(), message.as_str());
    while let Some((text, (code, after))) =
        rest.split_once('`').and_then(|(text, quoted)| Some((text, quoted.split_once('`')?)))
    {
        parts.extend([(text.to_owned(), false), (code.to_owned(), true)]);
        rest = after;
    }
    parts.push((rest.to_owned(), false));
    parts
}
