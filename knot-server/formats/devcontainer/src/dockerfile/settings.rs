//! Reads the instructions that only set values, and provides the arguments that BuildKit sets itself.

use super::{
    CLASSIC,
    state::Context,
    syntax::Instruction,
    words::{self, Scope},
};
use crate::{report::quote, variables::Variables};

/// Returns the names and values of `ENV` or `LABEL`.
pub(super) fn pairs(
    keyword: &str,
    text: &str,
    scope: &Scope<'_>,
) -> Result<Vec<(String, String)>, String> {
    let pairs = match words::first(text, scope.escape) {
        (name, value) if !name.contains('=') => vec![(!value.is_empty()).then_some((name, value))],
        _ => words::split(text, scope.escape).iter().map(|word| word.split_once('=')).collect(),
    };
    let expand = |pair: Option<(&str, &str)>| {
        let (name, value) =
            pair.ok_or_else(|| format!("invalid {keyword}: expected NAME=VALUE"))?;
        Ok((scope.expand(name)?, scope.expand(value)?))
    };
    pairs.into_iter().map(expand).collect()
}

/// Returns the line for an instruction whose variables no builder expands.
pub(super) fn verbatim(
    instruction: &Instruction,
    context: &mut Context<'_>,
) -> Result<String, String> {
    let mut line = instruction.keyword.to_owned();
    for (name, value) in &instruction.flags {
        let (flag, value) = (format!("--{}", quote(name)), value.trim_matches(['"', '\'']));
        if name == "start-interval" {
            context.omit(&format!("HEALTHCHECK {flag}"), &format!("{CLASSIC}, which can lack it"));
        } else if ["interval", "retries", "start-period", "timeout"].contains(&name.as_str())
            && value.chars().all(|c| c.is_alphanumeric() || c == '.')
        {
            line += &format!(" {flag}={value}");
        } else {
            return Err(format!("invalid flag {flag} of HEALTHCHECK: correct it"));
        }
    }
    // The engine would join such a line with the next one.
    if instruction.arguments.ends_with('\\') {
        return Err(format!("{CLASSIC}, for which no instruction may end with \\; remove it"));
    }
    Ok(format!("{line} {}", instruction.arguments))
}

/// Returns the arguments that BuildKit sets itself, unless they are given.
pub(super) fn automatic(given: &Variables) -> Variables {
    let platform = native_platform();
    let values = [
        ("PLATFORM", &*platform),
        ("OS", "linux"),
        ("OSVERSION", ""),
        ("ARCH", architecture()),
        ("VARIANT", ""),
    ];
    let of = |side| values.map(|(name, value)| (format!("{side}{name}"), value));
    let pair = |(name, value): (String, &str)| {
        let value = given.get(&name).map_or(value, String::as_str).to_owned();
        (name, value)
    };
    ["BUILD", "TARGET"].into_iter().flat_map(of).map(pair).collect()
}

pub(crate) fn native_platform() -> String {
    format!("linux/{}", architecture())
}

fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}
