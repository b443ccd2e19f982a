//! The history of a template: listing, comparing and restoring revisions, and retiring the
//! template.

use std::collections::BTreeSet;

use axum::{Json, extract::State};
use knot_api::{
    AppliedTemplate, RetireTemplate, RevertTemplate, TemplateDifference, TemplateRevisions,
};
use knot_core::{doc::history::History, id::ChangeHash, names::Purpose};
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token},
    extract::{PathParam, QueryParams},
};
use knot_server_rules::{
    merge::with_history,
    templates::revisions::{self, find, state},
};
use knot_server_state::{
    access::{Caller, lookup::find_template_of},
    app::App,
    problem::Problem,
};
use knot_server_views::templates::revisions::{compare, page, parents, show};
use serde::Deserialize;

use super::applied;
use crate::api::endpoint::handlers;

handlers! {
    /// Lists the revisions of a template: who changed what, and when.
    ///
    /// A revision comes before those that it is based on.
    LIST_REVISIONS => list {
        responses((status = 200, body = TemplateRevisions)),
        params(
            (
                "after" = Option<String>, Query,
                description = "The last revision of the previous page."
            ),
            (
                "limit" = Option<usize>, Query,
                description = "Maximum number of revisions: 50 by default, up to 500."
            )
        ),
    }

    /// Compares two revisions of a template, field by field.
    ///
    /// `to` defaults to the current state, and `from` to the revisions that `to` is based on.
    DIFF_TEMPLATE => difference {
        responses((status = 200, body = TemplateDifference)),
        params(
            (
                "from" = Option<String>, Query,
                description = "The older revision, or its first digits."
            ),
            (
                "to" = Option<String>, Query,
                description = "The newer revision, or its first digits."
            )
        ),
    }

    /// Restores an earlier revision of a template, as a new revision. Requires admin rights.
    ///
    /// The template keeps its current name. A revision that lacks a current limit on access is refused.
    REVERT_TEMPLATE => revert {
        request_body = RevertTemplate,
        responses((status = 200, body = AppliedTemplate)),
    }

    /// Retires a template, or ends its retirement. Requires admin rights.
    ///
    /// A retired template allows no new spaces. Existing spaces are not affected.
    RETIRE_TEMPLATE => retire {
        request_body = RetireTemplate,
        responses((status = 200, body = AppliedTemplate)),
    }
}

/// The default and the maximum number of revisions in a response.
const PAGE_LIMITS: (usize, usize) = (50, 500);

#[derive(Deserialize)]
pub(crate) struct Page {
    after: Option<String>,
    limit: Option<usize>,
}

#[derive(Deserialize)]
pub(crate) struct Between {
    from: Option<String>,
    to: Option<String>,
}

async fn list(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(Page { after, limit }): QueryParams<Page>,
) -> Result<WithToken<Json<TemplateRevisions>>, Problem> {
    let template = find_template_of(&app, &caller, &key, Purpose::Reading)?;
    let limit = limit.unwrap_or(PAGE_LIMITS.0).clamp(1, PAGE_LIMITS.1);
    let (changes, next) = with_history(&app, template.id().into(), move |history| {
        page(history, after.as_deref(), limit)
    })
    .await?;
    let fallback = app.validations.of(&template).fallback;
    let revisions = changes.iter().map(|change| show(&app, change, fallback)).collect();
    Ok(caller.answer(Json(TemplateRevisions { revisions, next }), &document_token(&template)))
}

async fn difference(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(Between { from, to }): QueryParams<Between>,
) -> Result<WithToken<Json<TemplateDifference>>, Problem> {
    let template = find_template_of(&app, &caller, &key, Purpose::Reading)?;
    let now = template.heads().to_vec();
    let work = move |history: &History| {
        let to = match to {
            Some(text) => vec![find(history, &text)?],
            None => now,
        };
        let from = match from {
            Some(text) => vec![find(history, &text)?],
            None => parents(history, &to),
        };
        let (old, new) = (state(history, &from)?, state(history, &to)?);
        let keys: BTreeSet<_> = old.keys().chain(new.keys()).collect();
        let fields = keys.into_iter().filter(|key| old.get(*key) != new.get(*key));
        let fields = fields.map(|key| compare(key, old.get(key), new.get(key)));
        let fields = fields.filter(|field| field.from != field.to).collect();
        let hex = |hashes: &[ChangeHash]| hashes.iter().map(ChangeHash::to_string).collect();
        Ok(TemplateDifference { from: hex(&from), to: hex(&to), fields })
    };
    let difference = with_history(&app, template.id().into(), work).await?;
    Ok(caller.answer(Json(difference), &document_token(&template)))
}

async fn revert(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<RevertTemplate>,
) -> Result<WithToken<Json<AppliedTemplate>>, Problem> {
    applied(&app, &caller, revisions::revert(&app, &caller, &key, wanted).await?)
}

async fn retire(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<RetireTemplate>,
) -> Result<WithToken<Json<AppliedTemplate>>, Problem> {
    applied(&app, &caller, revisions::retire(&app, &caller, &key, wanted).await?)
}
