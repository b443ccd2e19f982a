//! Deleting a user. Another user gets the spaces and volumes, so that no data is left without an
//! owner.

use axum::{extract::State, http::StatusCode};
use knot_core::{
    id::Id,
    model::{self, Ownership, Space, Volume},
    replica::{CausalityToken, Doc},
};
use serde::Deserialize;

use crate::{
    access::{Caller, Lookup, lookup::find_user},
    accounts::users::{check_other, find_to_change},
    api::{offers::check_names, volumes::is_declared},
    app::App,
    http::{
        causality::{WithToken, tombstone_token},
        extract::{PathParam, QueryParams},
    },
    problem::{Code, Problem},
};

#[derive(Deserialize)]
pub(in crate::api) struct NewOwner {
    spaces_to: Option<String>,
}

/// Deletes a user. Requires the permission `users`, and all permissions of the user.
///
/// If the user owns spaces or volumes, the request must name a new owner for them.
#[utoipa::path(
    delete, path = "/users/{user}", tag = "users", responses((status = 204)),
    params(
        ("user" = String, Path, description = "The user's name or id."),
        ("spaces_to" = Option<String>, Query,
            description = "The name or id of the user who gets the spaces and volumes.")
    )
)]
pub(in crate::api) async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(NewOwner { spaces_to }): QueryParams<NewOwner>,
) -> Result<WithToken<StatusCode>, Problem> {
    let _guard = app.names.lock().await;
    let user = find_to_change(&app, &caller, &key)?;
    check_other(&caller, &user, "delete your own account")?;
    let belongings = Belongings::of(&app, user.id());
    let mut token = match spaces_to {
        Some(owner) => belongings.give_to(&app, &caller, &user, &find_user(&app, &owner)?).await?,
        None if belongings.is_empty() => CausalityToken::new(),
        None => {
            let detail = format!(
                "{} still owns spaces or volumes: name their new owner in `spaces_to`, or delete them \
                 first",
                user.name
            );
            return Err(Problem::new(Code::UserInUse, detail));
        }
    };
    app.replica.delete(user.id(), caller.author()).await?;
    tracing::info!(user = %user.id(), by = %caller.user, "user deleted");
    token.extend(&tombstone_token(user.id().into()));
    Ok(caller.answer(StatusCode::NO_CONTENT, &token))
}

/// What a user owns.
struct Belongings {
    spaces: Vec<Doc<Space>>,
    /// Volumes that belong to no space, or that outlast a deleted one.
    volumes: Vec<Doc<Volume>>,
}

impl Belongings {
    fn of(app: &App, user: Id<model::User>) -> Self {
        let mut spaces = app.replica.list::<Space>();
        spaces.retain(|space| space.owner() == user);
        let mut volumes = app.replica.list::<Volume>();
        volumes.retain(|volume| {
            let stays = volume.keep || !is_declared(volume);
            stays && volume.owner == user && app.replica.get(volume.space).is_none()
        });
        Self { spaces, volumes }
    }

    fn is_empty(&self) -> bool {
        self.spaces.is_empty() && self.volumes.is_empty()
    }

    /// Makes another user the owner of everything. If it fails halfway, it can be repeated.
    async fn give_to(
        self,
        app: &App,
        caller: &Caller,
        from: &Doc<model::User>,
        to: &Doc<model::User>,
    ) -> Result<CausalityToken, Problem> {
        if from.id() == to.id() {
            let detail = format!("{} is being deleted: choose another new owner", to.name);
            return Err(Problem::new(Code::InvalidValue, detail));
        }
        let lookup = Lookup::new(app);
        self.spaces.iter().try_for_each(|space| check_names(&lookup, space, to))?;
        let mut token = CausalityToken::new();
        let (from, to) = (from.id(), to.id());
        for space in self.spaces {
            let edit = app.replica.edit(space.id(), caller.author(), move |edit| {
                // Unless another user has accepted it in the meantime.
                if edit.owner() == from {
                    let term = edit.ownership.term.saturating_add(1);
                    edit.set(Space::ownership, Ownership { term, user: to });
                }
                Ok(())
            });
            token.extend(&edit.await?.token());
            tracing::info!(space = %space.id(), %to, by = %caller.user, "space transferred");
        }
        for volume in self.volumes {
            let edit = app.replica.edit(volume.id(), caller.author(), move |edit| {
                edit.set(Volume::owner, to);
                Ok(())
            });
            token.extend(&edit.await?.token());
        }
        Ok(token)
    }
}
