//! Changes the host policy: what templates may ask of the machines that run containers.

use knot_core::model::{self, HostAccess};

use crate::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    app::App,
    problem::{Code, Problem},
};

/// Allows templates to ask for something, or no longer allows it.
pub(crate) async fn change(
    app: &App,
    caller: &Caller,
    element: &str,
    allow: bool,
) -> Result<(), Problem> {
    permissions::check(caller, Action::HostPolicy)?;
    let access: HostAccess = element.parse().map_err(|error: model::ParseHostAccessError| {
        Problem::new(Code::InvalidValue, error.to_string()).of_field("access")
    })?;
    let id = model::HostPolicy::id();
    let is_allowed = app.replica.get(id).is_some_and(|policy| policy.allowed.contains(&access));
    if !allow && !is_allowed {
        return Err(Problem::not_found("element of the host policy", element));
    }
    let edit = app.replica.put::<model::HostPolicy, _>(id, caller.author(), move |policy| {
        match allow {
            true => policy.insert(model::HostPolicy::allowed, &access),
            false => policy.remove(model::HostPolicy::allowed, &access),
        }
        Ok(())
    });
    edit.await?;
    tracing::info!(element, allow, user = %caller.user, "host policy changed");
    Ok(())
}
