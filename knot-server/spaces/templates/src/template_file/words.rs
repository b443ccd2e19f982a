//! The keywords of template files, in any letter case and as other programs name them.

use knot_core::model::{ParameterKind, Persist, Port, PullPolicy};
use knot_input::keyword;

/// Parses the value of `pull`.
pub(super) fn pull_policy(word: &str) -> Result<PullPolicy, String> {
    let name = keyword::find(word, ["if-not-present"]).map_or(word, |_| "missing");
    PullPolicy::from_name(&keyword::normal(name))
        .ok_or_else(|| format!("invalid policy `{word}`: expected always, missing or never"))
}

/// Parses the value of `persist`.
pub(super) fn persist(word: &str) -> Result<Persist, String> {
    Persist::from_name(&keyword::normal(word))
        .ok_or_else(|| format!("invalid value `{word}`: expected all or volumes"))
}

/// Parses the `type` of a parameter.
pub(super) fn parameter_kind(word: &str) -> Result<ParameterKind, String> {
    match keyword::normal(word).as_str() {
        "string" => Ok(ParameterKind::Text),
        "boolean" => Ok(ParameterKind::Bool),
        name => ParameterKind::from_name(name).ok_or_else(|| {
            format!("invalid type `{word}`: expected text, number, bool, choice or secret")
        }),
    }
}

/// Parses a port with its protocol.
pub(super) fn port(text: &str) -> Result<Port, String> {
    keyword::normal(text).parse().map_err(|error| format!("invalid port `{text}`: {error}"))
}

/// Returns the value of a parameter as it is stored: `true` for `Yes`, and a choice as it is declared.
/// Any other value stays as it is, and so does an invalid one.
pub fn parameter_value(kind: ParameterKind, choices: &[String], value: String) -> String {
    match kind {
        ParameterKind::Bool => keyword::boolean(&value).map_or(value, |on| on.to_string()),
        ParameterKind::Number => value.trim().to_owned(),
        ParameterKind::Choice if !choices.contains(&value) => {
            let mut like =
                choices.iter().filter(|choice| choice.eq_ignore_ascii_case(value.trim()));
            match (like.next(), like.next()) {
                (Some(choice), None) => choice.clone(),
                _ => value,
            }
        }
        _ => value,
    }
}
