//! `knot activity`: shows, follows and exports the activity log.

use std::time::Duration;

use clap::Args;
use tokio::time::sleep;

use super::{
    client::{ApiResponse, Client},
    context::Context,
    failure::Failure,
    output::{OutputFormat, print},
    text::{clean, clean_json},
};
use knot_api::{Activity as Page, ActivityEntry, ActivityOutcome, SentencePart, routes};

/// Help text with examples.
pub(crate) const HELP: &str = "\
With --json, each line is one entry. To export the complete log:
  knot activity --json --limit 100000000 > activity.jsonl";

/// Maximum number of entries in a response.
const PAGE_LEN: usize = 500;
/// How often to ask for new entries.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(crate) struct Activity {
    /// Only requests of this user
    #[arg(long, value_name = "USER")]
    user: Option<String>,
    /// Only requests that concern this space, user, template or other object
    #[arg(long, value_name = "NAME")]
    object: Option<String>,
    /// Only this action, such as start-space
    #[arg(long, value_name = "ACTION")]
    action: Option<String>,
    /// Only requests through this server
    #[arg(long, value_name = "SERVER")]
    server: Option<String>,
    /// Only refused requests
    #[arg(long)]
    refused: bool,
    /// Number of entries
    #[arg(long, short = 'n', value_name = "N", default_value_t = 50)]
    limit: usize,
    /// Show what changed, from what to what
    #[arg(long)]
    fields: bool,
    /// Continue with new entries as they arrive
    #[arg(long, short)]
    follow: bool,
}

/// Runs the command. The newest entries come last, as in a log file.
pub(crate) async fn run(context: &Context, options: Activity) -> Result<(), Failure> {
    let client = context.client()?;
    let mut page = read(&client, &options, options.limit, None).await?;
    let mut latest = page.latest;
    let mut entries = page.entries;
    while let Some(older) = page.older.take()
        && entries.len() < options.limit
    {
        let left = options.limit - entries.len();
        page = read(&client, &options, left, Some(("before", &older))).await?;
        entries.append(&mut page.entries);
    }
    entries.reverse();
    show(context, &entries)?;
    if !page.unreachable.is_empty() && context.shows_progress() {
        let servers = clean(&page.unreachable.join(", "));
        eprintln!("The newest entries of these servers may be missing: {servers}");
    }
    if !options.follow {
        return Ok(());
    }
    loop {
        let page = read(&client, &options, PAGE_LEN, Some(("after", &latest))).await?;
        show(context, &page.entries)?;
        if page.latest == latest {
            sleep(POLL_INTERVAL).await;
        }
        latest = page.latest;
    }
}

async fn read(
    client: &Client,
    options: &Activity,
    limit: usize,
    position: Option<(&str, &str)>,
) -> Result<Page, Failure> {
    let limit = limit.min(PAGE_LEN).to_string();
    let Activity { user, object, action, server, refused, fields, .. } = options;
    let filters = [("user", user), ("object", object), ("action", action), ("server", server)];
    let filters = filters.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?)));
    let flags = [("refused", refused), ("fields", fields)];
    let flags = flags.into_iter().filter_map(|(name, set)| set.then_some((name, "true")));
    let query: Vec<_> = filters.chain(flags).chain(position).chain([("limit", &*limit)]).collect();
    let response: ApiResponse<Page> = client.query(&routes::LIST_ACTIVITY.at([]), &query).await?;
    Ok(response.value)
}

fn show(context: &Context, entries: &[ActivityEntry]) -> Result<(), Failure> {
    let text = |entry: &ActivityEntry| match context.output {
        OutputFormat::Json => clean_json(&serde_json::to_string(entry).unwrap_or_default()) + "\n",
        OutputFormat::Text { .. } => lines(entry),
    };
    print(&entries.iter().map(text).collect::<String>())
}

/// Formats an entry for users: a line that says what happened, and one for each changed value.
fn lines(entry: &ActivityEntry) -> String {
    let sentence: String = entry.sentence().iter().map(SentencePart::to_string).collect();
    let outcome = match entry.outcome {
        ActivityOutcome::Refused if entry.count > 1 => format!(", {} requests", entry.count),
        ActivityOutcome::Unclear => ", outcome unclear".to_owned(),
        ActivityOutcome::Done | ActivityOutcome::Refused => String::new(),
    };
    let ActivityEntry { time, address, server, .. } = entry;
    let from = if address.is_empty() { String::new() } else { format!("from {address} ") };
    let place = format!("{from}through {}", server.label());
    let mut text = clean(&format!("{time}  {sentence} ({place}{outcome})")) + "\n";
    for field in entry.objects.iter().flat_map(|object| &object.fields) {
        for line in field.lines() {
            text.push_str(&clean(&format!("    {}: {line}", field.field)));
            text.push('\n');
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use knot_api::{ActivityObject, FieldDifference};

    use super::*;

    fn object(kind: &str, name: &str) -> ActivityObject {
        let [kind, id, name] = [kind, name, name].map(str::to_owned);
        ActivityObject { kind, id, name, ..ActivityObject::default() }
    }

    #[test]
    fn an_entry_is_a_line_without_empty_parts() {
        let entry = ActivityEntry {
            time: "2026-11-22T14:25:04.123Z".to_owned(),
            server: object("server", "alpha"),
            action: "share-space".to_owned(),
            user: Some(object("user", "anna")),
            objects: vec![object("space", "web")],
            count: 1,
            ..ActivityEntry::default()
        };
        let expected = "2026-11-22T14:25:04.123Z  anna shared space web (through alpha)\n";
        assert_eq!(lines(&entry), expected);
        let refused = ActivityEntry {
            action: "sign-in".to_owned(),
            outcome: ActivityOutcome::Refused,
            user: None,
            objects: Vec::new(),
            address: "10.0.0.9".to_owned(),
            count: 7,
            ..entry
        };
        let expected =
            "An unknown user was refused: sign in (from 10.0.0.9 through alpha, 7 requests)\n";
        assert!(lines(&refused).ends_with(expected), "{}", lines(&refused));
    }

    #[test]
    fn changed_values_follow_their_entry() {
        let [from, to] = ["rust:1.94", "rust:1.95"].map(|image| Some(image.to_owned()));
        let image = FieldDifference { field: "image".to_owned(), from, to, text: None };
        let template = ActivityObject { fields: vec![image], ..object("template", "rust") };
        let entry = ActivityEntry {
            action: "apply-template".to_owned(),
            objects: vec![template],
            ..ActivityEntry::default()
        };
        let text = lines(&entry);
        assert!(text.ends_with("\n    image: -rust:1.94\n    image: +rust:1.95\n"), "{text}");
    }
}
