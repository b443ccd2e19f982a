//! `knot space edit`, `share` and `unshare`.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _};

use super::super::client::{ApiResponse, Body};
use super::super::context::Context;
use super::super::failure::Failure;
use super::super::text::clean;
use super::arguments::{Consent, EditSpace as Edit, Share};
use super::relocate::agrees;
use knot_api::routes;
use knot_api::{EditSpace, ForUser, Space};
use knot_input::repository::{self, Address};

/// The value that the API shows in place of a secret.
const SEALED: &str = "sealed";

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

pub(super) async fn share(
    context: &Context,
    Share { name, user }: Share,
    yes: bool,
) -> Result<(), Failure> {
    let (client, request) = (context.client()?, ForUser { user });
    let asks = !yes && io::stdin().is_terminal();
    if asks {
        let space: ApiResponse<Space> = client.get(&routes::GET_SPACE.at([&name])).await?;
        if let Some(warning) = secret_parameters(&space.value, &request.user) {
            agrees(context, &Consent { dry_run: false, yes }, &space.raw, warning).await?;
        }
    }
    let space: ApiResponse<Space> =
        client.send(&routes::SHARE_SPACE.at([&name]), Body::Json(&request)).await?;
    if !asks && let Some(warning) = secret_parameters(&space.value, &request.user) {
        eprint!("{warning}");
    }
    if space.value.enterable {
        let name = clean(&space.value.name);
        eprintln!(
            "Note: {name} is running, and keeps any secret variables of its owner until it stops"
        );
    }
    show_shares(context, &space)
}

pub(super) async fn unshare(context: &Context, Share { name, user }: Share) -> Result<(), Failure> {
    let (client, request) = (context.client()?, ForUser { user });
    let space = client.send(&routes::UNSHARE_SPACE.at([&name]), Body::Json(&request)).await?;
    show_shares(context, &space)
}

/// Returns a line that names the secret parameters which a guest can read, if there are any.
fn secret_parameters(space: &Space, guest: &str) -> Option<String> {
    let secret = space.parameters.iter().filter(|(_, value)| *value == SEALED);
    let names: Vec<_> = secret.map(|(name, _)| name.as_str()).collect();
    (!names.is_empty()).then(|| {
        format!(
            "Note: the share lets {} read these secret parameters: {}; `knot space parameters` changes them\n",
            clean(guest),
            clean(&names.join(", "))
        )
    })
}

fn show_shares(context: &Context, space: &ApiResponse<Space>) -> Result<(), Failure> {
    context.output.show(&space.raw, |_| {
        let users = match space.value.shares.join(", ") {
            none if none.is_empty() => "no other users".to_owned(),
            names => names,
        };
        format!("{} is shared with {}\n", clean(&space.value.name), clean(&users))
    })
}
