//! Reads the name, user, value and scope of a secret. No message quotes the text: users may have
//! pasted the value into any of these fields.

use std::collections::BTreeSet;

use knot_api::MAX_SECRET_LEN;
use knot_core::{
    id::Id,
    model::{Secret, SecretKind, Template},
    names::Purpose,
    schema::Edit,
};
use knot_input::{address, keyword, repository::Prefix, text};
use knot_server_state::{
    access::{Caller, lookup::find_template_of},
    app::App,
    problem::{Code, Problem},
};
use uuid::Uuid;

/// Maximum length of a name or a user name, in bytes.
const MAX_NAME_LEN: usize = 100;
/// Maximum number of elements in a scope.
const MAX_SCOPE: usize = 50;
/// Other names of the registry `docker.io`.
const DOCKER_HUB: [&str; 3] = ["index.docker.io", "registry-1.docker.io", "hub.docker.com"];

pub(super) fn invalid(field: &str, why: &str) -> Problem {
    Problem::new(Code::InvalidValue, format!("invalid {field}: {why}")).of_field(field)
}

/// Returns the name of a secret as it is stored.
pub(super) fn name(kind: SecretKind, text: &str) -> Result<String, Problem> {
    let text = text.trim();
    let consists_of =
        |others: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c));
    let (name, expected) = match kind {
        SecretKind::Variable => {
            let is_valid = consists_of("_")
                && !text.starts_with(|c: char| c.is_ascii_digit())
                && !text.starts_with("KNOT_");
            let expected = "letters, digits and _, with neither a digit nor KNOT_ at the beginning";
            (is_valid.then(|| text.to_owned()), expected)
        }
        SecretKind::Registry => {
            (registry(text), "the registry's host, such as registry.example:5000")
        }
        SecretKind::Token | SecretKind::SshKey => {
            let is_valid =
                consists_of("._-") && text.starts_with(|c: char| c.is_ascii_alphanumeric());
            (is_valid.then(|| text.to_owned()), "letters, digits, dots, dashes and underscores")
        }
    };
    let is_usable =
        |name: &String| (1..=MAX_NAME_LEN).contains(&name.len()) && Uuid::parse_str(name).is_err();
    name.filter(is_usable).ok_or_else(|| {
        let detail =
            format!("invalid name: expected {expected}; at most {MAX_NAME_LEN} characters");
        Problem::new(Code::InvalidName, detail).of_field("name")
    })
}

/// Returns the host and port of a registry, as the names of images have them.
fn registry(text: &str) -> Option<String> {
    let text = keyword::normal(text);
    let rest = text.strip_prefix("https://").or(text.strip_prefix("http://")).unwrap_or(&text);
    let host = rest.trim_end_matches('/').trim_end_matches("/v1").trim_end_matches("/v2");
    let is_host = host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:[]".contains(c))
        && address::host_port(host, 443).is_ok();
    is_host.then(|| if DOCKER_HUB.contains(&host) { "docker.io" } else { host }.to_owned())
}

/// Returns the user name that goes with a secret; empty for none.
pub(super) fn login(kind: SecretKind, text: &str) -> Result<String, Problem> {
    let text = text.trim();
    let why = match kind {
        SecretKind::Variable | SecretKind::SshKey if !text.is_empty() => {
            "only tokens and registry logins have one"
        }
        SecretKind::Registry if text.is_empty() => "a registry login needs a user name",
        _ if text.len() > MAX_NAME_LEN || text.contains(|c: char| c.is_control() || c == ':') => {
            "expected a short name without a colon"
        }
        _ => return Ok(text.to_owned()),
    };
    Err(invalid("user", why))
}

/// Returns the value of a secret, without what an editor or a clipboard has added.
pub(super) fn value(kind: SecretKind, pasted: &str) -> Result<String, Problem> {
    let normal = text::normalise(pasted);
    let value = if kind == SecretKind::Variable { text::value(&normal) } else { normal.trim() };
    let why = match kind {
        SecretKind::SshKey => "knot generates SSH keys itself; leave the value out",
        _ if value.is_empty() => "it is empty; enter the secret",
        _ if value.len() > MAX_SECRET_LEN => &format!("it is longer than {MAX_SECRET_LEN} bytes"),
        _ if value.contains('\0') => "it contains a NUL byte; encode it, for example with base64",
        // Some registries take a JSON file as the password, but git's protocol has only lines.
        SecretKind::Token if value.contains(char::is_control) => {
            "a token is one line; copy it again"
        }
        _ => return Ok(value.to_owned()),
    };
    Err(invalid("value", why))
}

/// The scope of a secret.
#[derive(Debug, Default)]
pub(super) struct Scope {
    repositories: BTreeSet<String>,
    templates: BTreeSet<Id<Template>>,
}

impl Scope {
    /// Parses prefixes, `*` and `template:NAME`. The templates that the `stored` secret has may stay,
    /// even if the caller can no longer see them.
    pub(super) fn parse(
        app: &App,
        caller: &Caller,
        kind: SecretKind,
        elements: &[String],
        stored: Option<&Secret>,
    ) -> Result<Self, Problem> {
        if elements.len() > MAX_SCOPE {
            return Err(invalid("scope", &format!("expected at most {MAX_SCOPE} elements")));
        }
        let kept = |name: &str| {
            let mut templates = stored?.templates.iter().copied();
            templates.find(|id| {
                app.replica.name_of((*id).into()).unwrap_or_else(|| id.to_string()) == name
            })
        };
        let mut scope = Self::default();
        for element in elements {
            if let Some(name) = keyword::normal_prefix(element).strip_prefix("template:") {
                let found = find_template_of(app, caller, name.trim(), Purpose::Using);
                let id =
                    found.map(|template| template.id()).or_else(|error| kept(name).ok_or(error));
                scope.templates.insert(id.map_err(|problem| problem.of_field("scope"))?);
                continue;
            }
            let prefix = Prefix::parse(element).map_err(|why| {
                Problem::new(Code::InvalidValue, why.to_string()).of_field("scope")
            })?;
            scope.repositories.insert(prefix.to_string());
        }
        let lacks_host = scope.repositories.contains("*")
            || (scope.repositories.is_empty() && !scope.templates.is_empty());
        if kind == SecretKind::Token && lacks_host {
            let why = "a token must name the repositories that it is sent to; expected a prefix such \
                       as git.example/team, and no `*`";
            return Err(invalid("scope", why));
        }
        Ok(scope)
    }

    /// Makes this the scope of a secret. It writes only the differences, so that a concurrent edit
    /// of other elements stays.
    pub(super) fn write(&self, edit: &mut Edit<'_, Secret>) {
        let (repositories, templates) = (edit.repositories.clone(), edit.templates.clone());
        repositories
            .difference(&self.repositories)
            .for_each(|one| edit.remove(Secret::repositories, one));
        self.repositories
            .difference(&repositories)
            .for_each(|one| edit.insert(Secret::repositories, one));
        templates.difference(&self.templates).for_each(|one| edit.remove(Secret::templates, one));
        self.templates.difference(&templates).for_each(|one| edit.insert(Secret::templates, one));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_users_paste_them() {
        for (kind, pasted, expected) in [
            (SecretKind::Token, "\u{feff} abc \r\n\r\n", Some("abc")),
            (SecretKind::Token, "abc\nusername=x", None),
            (SecretKind::Token, "\n", None),
            (SecretKind::Variable, "\u{feff} a\r\nb \r\n", Some(" a\nb ")),
            (SecretKind::Variable, "a\0", None),
            (SecretKind::Registry, "{\n}\n", Some("{\n}")),
            (SecretKind::SshKey, "a key", None),
        ] {
            assert_eq!(value(kind, pasted).ok().as_deref(), expected, "{pasted:?}");
        }
    }

    #[test]
    fn each_kind_has_its_own_names() {
        for (kind, text, expected) in [
            (SecretKind::Variable, " NPM_TOKEN ", Some("NPM_TOKEN")),
            (SecretKind::Variable, "KNOT_AGENT_LAUNCH", None),
            (SecretKind::Variable, "A=b", None),
            (SecretKind::Variable, "", None),
            (SecretKind::Registry, "HTTPS://Registry.Example:5000/", Some("registry.example:5000")),
            (SecretKind::Registry, "https://index.docker.io/v1/", Some("docker.io")),
            (SecretKind::Registry, "registry.example/team", None),
            (SecretKind::Token, "git.example", Some("git.example")),
            (SecretKind::SshKey, "..", None),
        ] {
            assert_eq!(name(kind, text).ok().as_deref(), expected, "{text}");
        }
    }
}
