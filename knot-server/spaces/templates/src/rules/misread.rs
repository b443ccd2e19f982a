//! Values that are valid, but do not mean what their author expects.
//!
//! A new file must not have them. A stored template may, so its spaces start with a warning.

use knot_core::model::Template;

use super::{Violation, without_expressions};

/// Minimum size of a volume or a limit, in bytes.
const MIN_SIZE: u64 = 1 << 20;
/// Variables that every session has.
const INHERITED: [&str; 4] = ["PATH", "HOME", "USER", "PWD"];

/// Returns a violation for each value that a start would take more literally than it was meant.
pub fn misread(template: &Template) -> Vec<Violation> {
    let variables = template.environment.iter().filter_map(|(name, value)| {
        let other = reference(template, name, &without_expressions(value).ok()?)?;
        let example = match name.as_str() {
            "PATH" => "/opt/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
            _ => "/home/me/go instead of $HOME/go",
        };
        let message = format!(
            "knot does not replace ${other} in a value: write the complete value, such as {example}; \
             for a dollar sign that must stay, write ${{{{ \"$\" }}}}"
        );
        Some(Violation { field: format!("environment/{name}"), message })
    });
    let volumes = template.volume_sizes.iter().filter_map(|(name, size)| {
        Some(Violation { field: format!("volumes/{name}"), message: check_size(*size).err()? })
    });
    variables.chain(volumes).collect()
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
fn reference(template: &Template, name: &str, value: &str) -> Option<String> {
    let is_code = value.contains(' ') || name.starts_with("PS") || name.contains("PROMPT");
    let names = value.split('$').skip(1).filter_map(|rest| {
        let rest = rest.strip_prefix('{').unwrap_or(rest);
        rest.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next()
    });
    let is_known =
        |other: &str| INHERITED.contains(&other) || template.environment.contains_key(other);
    let mut meant = names.filter(|other| *other == name || (!is_code && is_known(other)));
    meant.next().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_references_to_known_variables_are_reported() {
        for (name, value, is_reported) in [
            ("PATH", "/opt/bin:$PATH", true),
            ("OPTIONS", "${OPTIONS} -x", true),
            ("GOPATH", "$HOME/go", true),
            ("URL", "db://${HOST}/a", true),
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
