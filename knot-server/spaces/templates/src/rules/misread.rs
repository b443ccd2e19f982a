//! Values that are valid, but do not mean what their author expects.
//!
//! A new file must not have them. A stored template may, so its spaces start with a warning.

use std::collections::BTreeMap;

use knot_core::{agent::Probe, model::Template};

use super::{Violation, without_expressions};

/// Minimum size of a volume or a limit, in bytes.
const MIN_SIZE: u64 = 1 << 20;
/// Variables that every session has.
const INHERITED: [&str; 4] = ["PATH", "HOME", "USER", "PWD"];

/// Returns a violation for each value that a start would take more literally than it was meant.
pub fn misread(template: &Template) -> Vec<Violation> {
    let mut found = variables("environment", &template.environment);
    for (name, service) in template.declared_services() {
        found.extend(variables(&format!("services/{name}/environment"), &service.environment));
        if let (Some(_), Err(error)) =
            (probe_keyword(&service.health), service.health.parse::<Probe>())
        {
            let message = format!("invalid health check `{}`: {error}", service.health);
            found.push(Violation { field: format!("services/{name}/health"), message });
        }
    }
    let volumes = template.volume_sizes.iter().filter_map(|(name, size)| {
        Some(Violation { field: format!("volumes/{name}"), message: check_size(*size).err()? })
    });
    found.into_iter().chain(volumes).collect()
}

/// Returns the keyword, in lower case, with which a health check begins. A plain shell command has none.
pub(crate) fn probe_keyword(health: &str) -> Option<&'static str> {
    let begins = |word: &&str| {
        health.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word))
    };
    ["tcp:", "http:", "https:", "exec:"].into_iter().find(begins)
}

/// Returns a violation for each value in the map at `field` that refers to a variable.
fn variables(field: &str, environment: &BTreeMap<String, String>) -> Vec<Violation> {
    let violation = |(name, value): (&String, &String)| {
        let other = reference(environment, name, &without_expressions(value).ok()?)?;
        let example = match name.as_str() {
            "PATH" => "/opt/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
            _ if is_known(environment, &other) => "/home/me/go instead of $HOME/go",
            _ => "${{ .var.NAME }} for a variable of the cluster, or ${{ .param.NAME }}",
        };
        let message = format!(
            "knot does not replace ${other} in a value: write the complete value, such as {example}; \
             for a dollar sign that must stay, write ${{{{ \"$\" }}}}"
        );
        Some(Violation { field: format!("{field}/{name}"), message })
    };
    environment.iter().filter_map(violation).collect()
}

/// Refuses a size that most likely lacks its unit.
///
/// # Errors
/// The size has less than 1 MiB. The message is for the user who entered it.
pub fn check_size(bytes: u64) -> Result<(), String> {
    if bytes >= MIN_SIZE {
        return Ok(());
    }
    Err(format!(
        "a size of {bytes} bytes is too small: expected at least 1m, with a unit such as m or g"
    ))
}

/// Returns the variable that the value of `name` refers to, as a shell would read it. Prompts and
/// commands refer to other variables on purpose, and passwords have dollar signs by chance.
fn reference(environment: &BTreeMap<String, String>, name: &str, value: &str) -> Option<String> {
    let is_code = value.contains(' ') || name.starts_with("PS") || name.contains("PROMPT");
    value.split('$').skip(1).find_map(|rest| {
        let braced = rest.strip_prefix('{');
        let other = braced
            .unwrap_or(rest)
            .split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
            .next()?;
        let is_as_in_compose = braced.is_some_and(|rest| rest.contains('}'))
            && other.starts_with(|first: char| first.is_ascii_uppercase());
        let is_meant =
            other == name || (!is_code && (is_as_in_compose || is_known(environment, other)));
        is_meant.then(|| other.to_owned())
    })
}

fn is_known(environment: &BTreeMap<String, String>, name: &str) -> bool {
    INHERITED.contains(&name) || environment.contains_key(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_references_to_variables_are_reported() {
        for (name, value, is_reported) in [
            ("PATH", "/opt/bin:$PATH", true),
            ("OPTIONS", "${OPTIONS} -x", true),
            ("GOPATH", "$HOME/go", true),
            ("URL", "db://${HOST}/a", true),
            ("A", "${DB_PASSWORD}", true),
            ("A", "${DB_PORT:-5432}", true),
            ("PATTERN", "${level}:$X", false),
            ("PASSWORD", "pa$$w0rd$", false),
            ("PS1", "$USER>", false),
            ("GREET", "echo $USER", false),
            ("PATH", "${{ \"$\" }}PATH", false),
        ] {
            let environment =
                [(name, value), ("HOST", "a")].map(|(a, b)| (a.to_owned(), b.to_owned()));
            let template = Template { environment: environment.into(), ..Template::default() };
            assert_eq!(misread(&template).len(), usize::from(is_reported), "{name}={value}");
        }
    }
}
