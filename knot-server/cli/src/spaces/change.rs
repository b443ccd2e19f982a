//! `knot space edit`, `share` and `unshare`.

use std::collections::BTreeMap;

use super::super::client::{ApiResponse, Body};
use super::super::context::Context;
use super::super::failure::Failure;
use super::super::text::clean;
use super::arguments::{EditSpace as Edit, Share};
use knot_api::routes::{self, Entry};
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
    let target = routes::CHANGE_SPACE.at([&options.name]);
    let space: ApiResponse<Space> = client.send(&target, Body::Json(&body)).await?;
    context.output.show(&space.raw, |_| format!("Changed {}\n", clean(&space.value.name)))
}

pub(super) async fn share(
    context: &Context,
    entry: Entry<1>,
    Share { name, user }: Share,
) -> Result<(), Failure> {
    let client = context.client()?;
    let space: ApiResponse<Space> =
        client.send(&entry.at([&name]), Body::Json(&ForUser { user })).await?;
    if entry.route == routes::SHARE_SPACE.route && space.value.enterable {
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
