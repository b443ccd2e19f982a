//! The tab with the work of a confined token. A deleted space has it as a page of its own.

use askama::Template;
use axum::{extract::State, response::Response};
use knot_api::review::Review;
use knot_server_http::{html::html, http::extract::PathParam};
use knot_server_rules::review::{find, read};
use knot_server_state::app::App;

use super::{SpaceVisit, Tab};
use crate::{Chrome, visitor::Visitor};

#[derive(Template)]
#[template(path = "deleted_review.html")]
struct DeletedReviewPage {
    chrome: Chrome,
    review: Review,
}

pub(crate) async fn page(
    State(app): State<App>,
    visitor: Visitor,
    visit: Result<SpaceVisit, Response>,
    PathParam(key): PathParam,
) -> Response {
    let space = match find(&app, &visitor.caller, &key) {
        Ok(space) => space,
        Err(problem) => return visitor.show_problem(problem),
    };
    let review = read(&app, &visitor.caller, &space, true).await;
    match visit {
        Ok(visit) => visit.show(&app, Ok(Tab::Review(Box::new(review)))).await,
        Err(_) => html(&DeletedReviewPage { chrome: visitor.chrome, review }),
    }
}
