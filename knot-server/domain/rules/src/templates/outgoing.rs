//! Adds and removes single hosts that the spaces of a template may connect to. Running spaces follow at once.

use knot_core::{model::Template, names::Purpose};
use knot_input::outgoing::Entry;
use knot_server_state::{
    access::{
        Caller, check_author,
        lookup::find_template_of,
        permissions::{self, Action},
    },
    app::App,
    problem::{Code, Problem},
};

use super::{Written, outcome, texts};

/// Lets the spaces of a template connect to a host, or no longer.
pub async fn set(
    app: &App,
    caller: &Caller,
    key: &str,
    host: &str,
    is_allowed: bool,
) -> Result<Written, Problem> {
    permissions::check(caller, Action::WriteTemplate)?;
    let invalid = |detail: String| Problem::new(Code::InvalidValue, detail);
    let entry = Entry::parse(host).map_err(|error| invalid(error.to_string()))?.to_string();
    let _guard = app.names.lock().await;
    let template = find_template_of(app, caller, key, Purpose::Writing)?;
    check_author(app, caller, &template)?;
    if !template.limits_outgoing() {
        return Err(invalid(format!(
            "the spaces of {} may connect to any host: add `outgoing: none` to the template first",
            template.name
        )));
    } else if is_allowed {
        let mut after = Template::clone(&template);
        after.outgoing.insert(entry.clone());
        let known = texts::violations(app, &template);
        if let Some(added) =
            texts::violations(app, &after).into_iter().find(|one| !known.contains(one))
        {
            return Err(invalid(added.message));
        }
    } else if !template.outgoing.contains(&entry) {
        let all = Vec::from_iter(template.outgoing.iter().map(String::as_str)).join(", ");
        let detail = format!("`outgoing` of {} has no entry {entry}: it is [{all}]", template.name);
        return Err(Problem::new(Code::NotFound, detail));
    }
    let edit = app.replica.edit(template.id(), caller.author(), move |edit| {
        // Removing the last host must not remove the limit.
        edit.set_sparse(Template::outgoing_limited, true);
        match is_allowed {
            true => edit.insert(Template::outgoing, &entry),
            false => edit.remove(Template::outgoing, &entry),
        }
        Ok(())
    });
    let committed = edit.await?;
    tracing::info!(template = %template.id(), is_allowed, user = %caller.user, "outgoing host changed");
    Ok(Written { outcome: outcome(Some(&template), &committed), committed })
}
