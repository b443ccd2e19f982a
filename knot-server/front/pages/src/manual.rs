//! The manual: the book of this server's version, rendered from its Markdown.

use std::fmt;

use askama::{Template, filters::HtmlSafe};
use axum::{
    extract::Path,
    http::header,
    response::{IntoResponse as _, Response},
};
use knot_server_http::html::html;
use pulldown_cmark::{Alignment, Event, Options, Parser, Tag, TagEnd};

use super::{Chrome, ErrorPage, visitor::Visitor};

/// The files of `docs/src`, by their paths in it.
static FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/manual.rs"));

/// Precedes the anchor of each heading, which could otherwise equal an id of the sidebar.
const ANCHOR: &str = "section-";

/// `/manual` and `/manual/NAME`.
#[derive(Template)]
#[template(path = "manual.html")]
struct ManualPage<'a> {
    chrome: Chrome,
    title: String,
    chapter: Chapter<'a>,
}

/// A page of the book, which displays as HTML.
struct Chapter<'a> {
    /// Its path in the book, without `.md`; empty for the table of contents.
    name: &'a str,
    markdown: &'a str,
}

pub(super) async fn contents(Visitor { chrome, .. }: Visitor) -> Response {
    let lines = text("SUMMARY").unwrap_or_default().lines().skip(1);
    let lines = lines.filter(|line| !line.ends_with("]()"));
    let lines: Vec<_> = lines.map(|line| line.replace("# ", "## ")).collect();
    let chapter = Chapter { name: "", markdown: &lines.join("\n") };
    html(&ManualPage { chrome, title: "Manual".to_owned(), chapter })
}

pub(super) async fn page(Visitor { chrome, .. }: Visitor, Path(name): Path<String>) -> Response {
    if let Some(image) = file(&name).filter(|_| name.ends_with(".png")) {
        return ([(header::CONTENT_TYPE, "image/png")], image).into_response();
    }
    let Some(markdown) = text(&name) else {
        return ErrorPage::not_found(chrome).into_response();
    };
    let title = markdown.lines().next().unwrap_or_default().replace(['#', '`'], "");
    let chapter = Chapter { name: &name, markdown };
    html(&ManualPage { chrome, title: title.trim().to_owned(), chapter })
}

fn file(name: &str) -> Option<&'static [u8]> {
    FILES.iter().find(|(known, _)| *known == name).map(|(_, content)| *content)
}

fn text(name: &str) -> Option<&'static str> {
    str::from_utf8(file(&format!("{name}.md"))?).ok()
}

impl HtmlSafe for Chapter<'_> {}

impl fmt::Display for Chapter<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut events: Vec<_> = Parser::new_ext(self.markdown, Options::ENABLE_TABLES).collect();
        let mut rest = events.as_mut_slice();
        while let [event, following @ ..] = rest {
            match event {
                Event::Start(Tag::Heading { id, .. }) => *id = Some(anchor(following).into()),
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    *dest_url = self.address(dest_url).into();
                }
                // An alignment would need an inline style.
                Event::Start(Tag::Table(columns)) => columns.fill(Alignment::None),
                Event::Html(text) | Event::InlineHtml(text) => *event = Event::Text(text.clone()),
                _ => {}
            }
            rest = following;
        }
        pulldown_cmark::html::write_html_fmt(f, events.into_iter())
    }
}

impl Chapter<'_> {
    /// Returns the address at which this server has the target of a link.
    fn address(&self, link: &str) -> String {
        if link.contains("://") {
            return link.to_owned();
        }
        let (path, fragment) = match link.split_once('#') {
            Some((path, heading)) => (path, format!("#{ANCHOR}{heading}")),
            None => (link, String::new()),
        };
        match path {
            "" => fragment,
            "openapi.json" => "/api/v1/openapi.json".to_owned(),
            "template.schema.json" => knot_api::routes::GET_TEMPLATE_SCHEMA.route.path.to_owned(),
            _ => {
                let mut parts: Vec<_> = self.name.split('/').collect();
                parts.pop();
                for part in path.trim_end_matches(".md").split('/') {
                    if part == ".." {
                        parts.pop();
                    } else {
                        parts.push(part);
                    }
                }
                format!("/manual/{}{fragment}", parts.join("/"))
            }
        }
    }
}

/// Returns the anchor of the heading whose content begins these events, by the rules of mdbook.
fn anchor(events: &[Event<'_>]) -> String {
    let mut words = String::new();
    for event in events {
        match event {
            Event::Text(text) | Event::Code(text) => words.push_str(text),
            Event::End(TagEnd::Heading(_)) => break,
            _ => {}
        }
    }
    words.retain(|c| c.is_alphanumeric() || " _-".contains(c));
    format!("{ANCHOR}{}", words.to_lowercase().replace(' ', "-"))
}
