//! Generates the manual's reference, and compares it with the committed pages.
//!
//! To update all of them: `KNOT_UPDATE_REFERENCE=1 cargo test --workspace --bins reference::`

mod code_map;
mod commands;
mod settings;
mod template_fields;

use std::{env, fs};

use knot_server_state::problem::all_codes;

use super::in_repository;

/// Compares a page with its title and its text.
fn check(name: &str, title: &str, text: &str) {
    let page = format!("# {title} (generated)\n\n{}\n", text.trim_end());
    let path = in_repository(&format!("docs/src/{name}.md"));
    if env::var_os("KNOT_UPDATE_REFERENCE").is_some() {
        fs::write(&path, &page).unwrap();
    }
    assert!(
        fs::read_to_string(path).is_ok_and(|committed| committed == page),
        "docs/src/{name}.md differs from the code: run \
         `KNOT_UPDATE_REFERENCE=1 cargo test --workspace --bins reference::`, and review the diff"
    );
}

/// Returns a text as one line of Markdown, in which only backticks have a meaning.
fn escaped(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let parts = line.split('`').enumerate().map(|(position, part)| match position % 2 {
        0 => Vec::from_iter(part.split(' ').map(escaped_word)).join(" "),
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("`")
}

/// Returns a word as Markdown. A flag becomes code, or mdbook would join its dashes.
fn escaped_word(word: &str) -> String {
    if word.starts_with("--") {
        let flag = word.trim_end_matches([',', ';', ':', '.', ')', ']']);
        return format!("`{flag}`{}", &word[flag.len()..]);
    }
    word.replace('<', "\\<").replace('*', "\\*").replace('~', "\\~")
}

/// Returns a table, and an empty line after it; nothing if it has no row.
fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let row = |cells: [String; N]| {
        format!("| {} |\n", cells.map(|cell| escaped(&cell).replace('|', "\\|")).join(" | "))
    };
    match rows.into_iter().map(row).collect::<String>().as_str() {
        "" => String::new(),
        rows => format!("| {} |\n|{}\n{rows}\n", header.join(" | "), "---|".repeat(N)),
    }
}

#[test]
fn the_commands_of_knot() {
    check("commands", "`knot` commands", &commands::page(&knot_cli::definition()));
}

#[test]
fn the_commands_of_the_server() {
    let program = crate::guide::hide_unused_settings(crate::definition());
    check("server-commands", "`knot-server` commands", &commands::page(&program));
}

#[test]
fn the_settings() {
    check("config", "Settings", &settings::page());
}

#[test]
fn the_fields_of_templates() {
    check("template-fields", "Template fields", &template_fields::page());
}

#[test]
fn the_error_codes() {
    let rows = all_codes().into_iter().map(|code| {
        [
            format!("`{}`", code.as_str()),
            code.status().as_u16().to_string(),
            code.meaning().to_owned(),
        ]
    });
    let table = table(["Code", "Status", "Meaning"], rows);
    check(
        "errors",
        "Error codes",
        &format!("A failed request to the [API](api.md) has one of these codes.\n\n{table}"),
    );
}

#[test]
fn the_metrics() {
    let table = knot_server_monitoring::metrics::inventory();
    check("metrics", "Metrics", &format!("Each server [serves](monitoring.md) these.\n\n{table}"));
}

#[test]
fn the_code_map() {
    check("code-map", "Code map", &code_map::page());
}
