//! Prints what a template file would do to existing spaces.

use knot_api::{CheckTemplate, FileError, TemplateCheck, routes};

use crate::{
    client::{ApiResponse, Body, Client},
    context::Context,
    failure::Failure,
    text::clean,
};

pub(super) async fn check(
    client: &Client,
    request: &CheckTemplate,
) -> Result<ApiResponse<TemplateCheck>, Failure> {
    client.send(&routes::CHECK_TEMPLATE.at([]), Body::Json(request)).await
}

/// Prints the warnings before a file is saved. Saving reports all errors.
pub(super) async fn warn(client: &Client, request: &CheckTemplate) {
    if let Ok(checked) = check(client, request).await {
        checked.value.warnings.iter().for_each(|warning| eprintln!("Warning: {}", clean(warning)));
    }
}

pub(super) fn print(
    context: &Context,
    checked: &ApiResponse<TemplateCheck>,
) -> Result<(), Failure> {
    if let Some(FileError { message, .. }) = &checked.value.error {
        return Err(Failure::operation(clean(message)));
    }
    context.output.show(&checked.raw, |_| match checked.value.warnings.as_slice() {
        [] => "The file is valid. It drops no volume, and keeps no further space from starting\n"
            .to_owned(),
        warnings => warnings.iter().map(|warning| clean(warning) + "\n").collect(),
    })
}
