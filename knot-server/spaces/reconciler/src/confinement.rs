//! Finds the token of a confined space, and checks whether a template can confine it.

use knot_core::{
    clock::Timestamp,
    model::{Space, Template, Token},
    replica::{Doc, Replica},
};
use knot_templates::rules::Violation;

use crate::drivers::Platform;

/// Returns the token of a confined space, unless it has ended or the space has another owner.
pub(crate) fn token_of(replica: &Replica, space: &Space) -> Option<Doc<Token>> {
    let (token, owner) = (replica.get(space.confined_to?)?, replica.get(space.owner())?);
    let is_valid =
        token.basis == owner.basis() && token.expires.is_none_or(|at| Timestamp::now() < at);
    (is_valid && token.user == owner.id()).then_some(token)
}

/// Returns the field with which the spaces of a template could reach other spaces of their owner.
pub(crate) fn violation(template: &Template) -> Option<Violation> {
    let (field, what) = match template.platform.parse() {
        Ok(Platform::Docker | Platform::Podman | Platform::Local) => match template {
            Template { network, .. } if !network.is_empty() => ("network", "`network`".to_owned()),
            Template { privileged: true, .. } => ("privileged", "`privileged`".to_owned()),
            Template { allow_docker: true, runtime, .. } if runtime.is_empty() => {
                ("allow_docker", "`allow_docker` without a `runtime`".to_owned())
            }
            _ => return None,
        },
        _ => ("platform", format!("platform {}", template.platform)),
    };
    let message = format!(
        "the template {} has {what}, so a confined space could reach other spaces: use another template",
        template.name
    );
    Some(Violation { field: field.to_owned(), message })
}

/// Returns why a template cannot confine its spaces.
pub fn obstacle(template: &Template) -> Option<String> {
    violation(template).map(|violation| violation.message)
}
