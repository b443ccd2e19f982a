//! Renders Markdown that users have written.

use std::fmt;

use askama::filters::HtmlSafe;
use pulldown_cmark::{
    Alignment, Event, HeadingLevel, LinkType, Options, Parser, Tag, TagEnd, html,
};

/// How the target of a link may begin. Other targets could run scripts.
const SAFE_TARGETS: [&str; 5] = ["https://", "http://", "mailto:", "/", "#"];

/// Markdown that displays as safe HTML: its own HTML becomes text, and images become links.
#[derive(Clone, Debug)]
pub struct Markdown(pub String);

impl HtmlSafe for Markdown {}

impl fmt::Display for Markdown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let events =
            Parser::new_ext(&self.0, Options::ENABLE_TABLES | Options::ENABLE_STRIKETHROUGH);
        let mut outline = Outline::default();
        html::write_html_fmt(f, events.map(|event| outline.nest(harmless(event))))
    }
}

fn harmless(event: Event<'_>) -> Event<'_> {
    match event {
        Event::Html(text) | Event::InlineHtml(text) => Event::Text(text),
        Event::Start(
            Tag::Link { link_type, dest_url, title, id }
            | Tag::Image { link_type, dest_url, title, id },
        ) => {
            let is_safe = link_type == LinkType::Email
                || SAFE_TARGETS.iter().any(|start| dest_url.starts_with(start));
            let dest_url = if is_safe { dest_url } else { "#".into() };
            Event::Start(Tag::Link { link_type, dest_url, title, id })
        }
        Event::End(TagEnd::Image) => Event::End(TagEnd::Link),
        // An alignment would need an inline style.
        Event::Start(Tag::Table(columns)) => {
            Event::Start(Tag::Table(vec![Alignment::None; columns.len()]))
        }
        other => other,
    }
}

/// The levels of the current heading and of those above it.
#[derive(Default)]
struct Outline(Vec<HeadingLevel>);

impl Outline {
    /// Moves headings below the two levels of the page, without gaps.
    fn nest<'a>(&mut self, mut event: Event<'a>) -> Event<'a> {
        if let Event::Start(Tag::Heading { level, .. }) | Event::End(TagEnd::Heading(level)) =
            &mut event
        {
            self.0.retain(|above| *above < *level);
            self.0.push(*level);
            *level = HeadingLevel::try_from(self.0.len() + 2).unwrap_or(HeadingLevel::H6);
        }
        event
    }
}
