//! Describes lists in the OpenAPI document: their parameters, and what these change in responses.

use knot_api::ListParams;
use utoipa::{
    IntoParams as _,
    openapi::{
        RefOr,
        header::HeaderBuilder,
        path::{Operation, ParameterIn},
        schema::{AnyOfBuilder, ObjectBuilder},
    },
};

/// Adds the parameters of lists to the description of a route, and what they change in its response.
pub fn describe(operation: &mut Operation) {
    let parameters = ListParams::into_params(|| Some(ParameterIn::Query));
    let known = operation.parameters.get_or_insert_default();
    known.extend(parameters.into_iter().map(RefOr::T));
    let response = operation.responses.responses.get_mut("200");
    let Some(RefOr::T(response)) = response else { return };
    let link = HeaderBuilder::new().description(Some("The URL of the next page."));
    response.headers.insert("link".to_owned(), RefOr::T(link.build()));
    let Some(RefOr::T(content)) = response.content.get_mut("application/json") else {
        return;
    };
    if let Some(complete) = content.schema.take() {
        let selected = ObjectBuilder::new()
            .description(Some("With `fields`: the same list, whose items have only these."));
        content.schema = Some(AnyOfBuilder::new().item(complete).item(selected).into());
    }
}
