//! Changes the host policy: what templates may ask of the machines that run containers.

use knot_core::model::{self, HostAccess};
use knot_input::{keyword, path};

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
    let access: HostAccess =
        normal(element).parse().map_err(|error: model::ParseHostAccessError| {
            Problem::new(Code::InvalidValue, error.to_string()).of_field("access")
        })?;
    let id = model::HostPolicy::id();
    let is_allowed = |access: &HostAccess| {
        app.replica.get(id).is_some_and(|policy| policy.allowed.contains(access))
    };
    // An older server may have stored the element in another spelling.
    let access =
        element.parse().ok().filter(|stored| !allow && is_allowed(stored)).unwrap_or(access);
    if !allow && !is_allowed(&access) {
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

/// Returns an element as templates ask for it, however its keywords and paths are spelt.
fn normal(element: &str) -> String {
    let element = keyword::normal_prefix(element);
    match element.split_once(':') {
        Some(("mount", source)) => format!("mount:{}", path::mount_source(source)),
        Some(("device", device)) => format!("device:{}", path::normal(device)),
        Some(("capability", name)) => format!("capability:{}", keyword::capability(name)),
        _ => element,
    }
}
