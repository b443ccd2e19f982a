//! The page with the revisions of a template.

use std::collections::BTreeMap;

use axum::{extract::State, response::Response};
use serde::Deserialize;

use super::{Tab, field};
use crate::{
    access::{App, Problem},
    api::{
        caller::QueryParams,
        templates::revisions::{Described, described},
    },
    pages::{HistoryPage, RevisionRow},
};

/// How many revisions the page lists at a time.
const REVISIONS_PER_PAGE: usize = 20;

#[derive(Deserialize)]
pub(in crate::api::pages) struct Query {
    /// The last revision of the previous page.
    after: Option<String>,
    /// The revision to show; by default the first of the page.
    revision: Option<String>,
}

pub(in crate::api::pages) async fn page(
    State(app): State<App>,
    tab: Tab,
    query: Result<QueryParams<Query>, Problem>,
) -> Response {
    let read = async {
        let QueryParams(Query { after, revision }) = query?;
        let (revisions, next) = rows(&app, &tab, after.clone(), REVISIONS_PER_PAGE).await?;
        let digits = revision.unwrap_or_default();
        let selected = revisions.iter().find(|row| row.id.starts_with(&digits)).cloned();
        let selected = selected.ok_or_else(|| Problem::not_found("revision", &digits))?;
        let (after, next) = (after.unwrap_or_default(), next.unwrap_or_default());
        Ok(move |chrome, saved| HistoryPage { chrome, saved, revisions, selected, after, next })
    };
    match read.await {
        Ok(page) => tab.render(page),
        Err(problem) => tab.visitor.show_problem(problem),
    }
}

/// Returns a page of revisions, and the revision after which the next page begins.
pub(super) async fn rows(
    app: &App,
    tab: &Tab,
    after: Option<String>,
    limit: usize,
) -> Result<(Vec<RevisionRow>, Option<String>), Problem> {
    let (revisions, next) = described(app, &tab.template, after, limit).await?;
    let mut running = BTreeMap::<_, usize>::new();
    for config in tab.members.iter().filter_map(|member| member.config.as_deref()) {
        *running.entry(config).or_default() += 1;
    }
    let row = |Described { revision, fields, config_hash }| RevisionRow {
        id: revision.id,
        parents: revision.parents,
        author: revision.author,
        time: revision.time,
        fields: fields.into_iter().map(field).collect(),
        used: revision.used_for_invalid,
        // Of several revisions with one hash, the newest gets the spaces.
        spaces: running.remove(config_hash.as_str()).unwrap_or_default(),
    };
    Ok((revisions.into_iter().map(row).collect(), next))
}
