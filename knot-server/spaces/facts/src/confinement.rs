//! Checks whether a template can confine a space.

use knot_core::model::Template;
use knot_engine::Platform;
use knot_templates::{
    powers::{self, Power, Request},
    rules::Violation,
};

/// Returns why a template cannot confine its spaces, with the field that causes it.
pub(crate) fn violation(template: &Template) -> Option<Violation> {
    way_to_spaces(template).or_else(|| way_to_hosts(template))
}

/// Returns a violation if the spaces of a template could reach any host, and no admin has said so.
fn way_to_hosts(template: &Template) -> Option<Violation> {
    (!template.limits_outgoing() && template.outgoing_any.is_none()).then(|| Violation {
        field: "outgoing".to_owned(),
        message: format!(
            "the template {} has no `outgoing`, so a confined space could send data to any host: ask an \
             admin to list the hosts there, or to write `outgoing: any`",
            template.name
        ),
    })
}

/// Returns the field with which the spaces of a template could reach other spaces of their owner.
fn way_to_spaces(template: &Template) -> Option<Violation> {
    let (field, what) = match template.platform.parse() {
        Ok(Platform::Docker | Platform::Podman | Platform::Local) => way_out(template)?,
        Ok(Platform::Nomad | Platform::Manual) | Err(_) => {
            ("platform".to_owned(), format!("platform {}", template.platform))
        }
    };
    let message = format!(
        "the template {} has {what}, so a confined space could reach other spaces: use another template",
        template.name
    );
    Some(Violation { field, message })
}

/// Returns the field and the description of the first power that leads out of a space's own network.
fn way_out(template: &Template) -> Option<(String, String)> {
    let requests = powers::requests(template);
    let has_runtime = requests.iter().any(|request| request.power == Power::Runtime);
    requests.into_iter().find_map(|Request { power, field, .. }| {
        let what = match power {
            Power::Network | Power::Privileged | Power::Job => format!("`{field}`"),
            Power::Docker if has_runtime => return None,
            Power::Docker => format!("`{field}` without a `runtime`"),
            // The host policy allows these one by one, and their effect depends on the value.
            Power::Mount | Power::Device | Power::Capability | Power::Runtime => return None,
            Power::Sudo | Power::PublishedPort | Power::PrivateImage => return None,
        };
        Some((field, what))
    })
}

/// Returns why a template cannot confine its spaces.
pub fn obstacle(template: &Template) -> Option<String> {
    violation(template).map(|violation| violation.message)
}
