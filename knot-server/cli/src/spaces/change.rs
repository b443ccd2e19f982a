//! `knot space edit`.

use std::collections::BTreeMap;

use super::super::client::{ApiResponse, Body};
use super::super::context::Context;
use super::super::failure::Failure;
use super::super::text::clean;
use super::arguments::EditSpace as Edit;
use knot_api::routes;
use knot_api::{EditSpace, Space};
use knot_input::repository::{self, Address};

pub(super) async fn edit(context: &Context, options: Edit) -> Result<(), Failure> {
    let client = context.client()?;
    let mut alt_names: BTreeMap<String, Option<u16>> =
        options.alt.into_iter().map(|(name, port)| (name, Some(port))).collect();
    alt_names.extend(options.no_alt.into_iter().map(|name| (name, None)));
    let depends_on = if options.no_dependencies { Some(Vec::new()) } else { None };
    let depends_on = depends_on.or(Some(options.depends_on).filter(|names| !names.is_empty()));
    // An address with a password must not even be sent.
    let address =
        options.repo.as_deref().map(Address::parse).transpose().map_err(Failure::usage)?;
    let of_page = address.as_ref().and_then(|address| address.reference.clone());
    let reference = options.reference.or(of_page).map(|text| match text.trim() {
        "" => Ok(String::new()),
        text => repository::reference(text),
    });
    let body = EditSpace {
        name: options.new_name,
        description: options.description,
        note: options.note,
        alt_names: Some(alt_names).filter(|names| !names.is_empty()),
        depends_on,
        repository_url: address.map(|address| address.url.to_string()),
        repository_ref: reference.transpose().map_err(Failure::usage)?,
        ..EditSpace::default()
    };
    let target = routes::CHANGE_SPACE.at([&options.name]);
    let space: ApiResponse<Space> = client.send(&target, Body::Json(&body)).await?;
    let name = clean(&space.value.name);
    if body.repository_url.is_none() && body.repository_ref.is_none() {
        return context.output.show(&space.raw, |_| format!("Changed {name}\n"));
    }
    context.output.show(&space.raw, |_| {
        format!("Changed {name}; clone its repository with `knot space restart {name}`\n")
    })
}
