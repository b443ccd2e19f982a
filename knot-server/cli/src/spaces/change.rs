//! `knot space edit`, `share` and `unshare`.

use std::collections::BTreeMap;

use reqwest::Method;
use serde::Serialize;

use super::super::client::{ApiResponse, Body, Client};
use super::super::context::Context;
use super::super::failure::Failure;
use super::super::text::clean;
use super::arguments::{EditSpace as Edit, Share};
use knot_api::{EditSpace, ForUser, Space};

pub(super) async fn edit(context: &Context, options: Edit) -> Result<(), Failure> {
    let client = context.client()?;
    let mut alt_names: BTreeMap<String, Option<u16>> =
        options.alt.into_iter().map(|(name, port)| (name, Some(port))).collect();
    alt_names.extend(options.no_alt.into_iter().map(|name| (name, None)));
    let depends_on = if options.no_dependencies { Some(Vec::new()) } else { None };
    let depends_on = depends_on.or(Some(options.depends_on).filter(|names| !names.is_empty()));
    let body = EditSpace {
        name: options.new_name,
        description: options.description,
        note: options.note,
        alt_names: Some(alt_names).filter(|names| !names.is_empty()),
        depends_on,
        ..EditSpace::default()
    };
    let path = ["spaces", options.name.as_str()];
    let space: ApiResponse<Space> = client.send(Method::PATCH, &path, Body::Json(&body)).await?;
    context.output.show(&space.raw, |_| format!("Changed {}\n", clean(&space.value.name)))
}

pub(super) async fn share(
    context: &Context,
    action: &str,
    Share { name, user }: Share,
) -> Result<(), Failure> {
    let client = context.client()?;
    let space = post(&client, &name, action, &ForUser { user }).await?;
    if action == "shares" && space.value.enterable {
        let name = clean(&space.value.name);
        eprintln!(
            "Note: {name} is running, and keeps any secret variables of its owner until it stops"
        );
    }
    context.output.show(&space.raw, |_| {
        let users = match space.value.shares.join(", ") {
            none if none.is_empty() => "no other users".to_owned(),
            names => names,
        };
        format!("{} is shared with {}\n", clean(&space.value.name), clean(&users))
    })
}

async fn post(
    client: &Client,
    name: &str,
    action: &str,
    body: &impl Serialize,
) -> Result<ApiResponse<Space>, Failure> {
    client.send(Method::POST, &["spaces", name, action], Body::Json(body)).await
}
