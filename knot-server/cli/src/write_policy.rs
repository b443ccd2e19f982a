//! `knot server write-policy`: shows or sets how many servers should hold a write before its response.

use knot_api::WritePolicy;
use knot_api::routes;

use super::client::{ApiResponse, Body};
use super::context::Context;
use super::failure::Failure;

/// Prints the cluster's number of copies, and first sets it if there is a new one.
pub(crate) async fn run(context: &Context, copies: Option<u64>) -> Result<(), Failure> {
    let client = context.client()?;
    let response: ApiResponse<WritePolicy> = match copies {
        Some(copies) => {
            client
                .send(&routes::SET_WRITE_POLICY.at([]), Body::Json(&WritePolicy { copies }))
                .await?
        }
        None => client.get(&routes::GET_WRITE_POLICY.at([])).await?,
    };
    context.output.show(&response.raw, |_| match response.value.copies {
        1 => "A write is confirmed once 1 server holds it\n".to_owned(),
        copies => format!("A write is confirmed once {copies} servers hold it, or all in reach\n"),
    })
}
