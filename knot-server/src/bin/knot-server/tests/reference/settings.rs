//! The page of the server's settings, from the types of its file, its flags and its defaults.

use clap::Arg;
use knot_server_operations::config::{Config, Flags};

use super::{commands, table};
use crate::tests::read;

const FILE: &str = "knot-server/domain/operations/src/config/file.rs";
const DRIVERS: &str = "knot-server/spaces/drivers/src/config.rs";

/// The sections of the file, each with the source file and the name of its struct.
const SECTIONS: [(&str, &str, &str); 15] = [
    ("", FILE, "File"),
    ("http", FILE, "Http"),
    ("quic", FILE, "Quic"),
    ("ssh", FILE, "Ssh"),
    ("ports", FILE, "Ports"),
    ("metrics", FILE, "Metrics"),
    ("activity", FILE, "Activity"),
    ("spaces", FILE, "Spaces"),
    ("outbound", "knot-server/spaces/drivers/src/outbound_settings.rs", "OutboundSettings"),
    ("local", DRIVERS, "LocalSection"),
    ("docker", DRIVERS, "EngineSection"),
    ("podman", DRIVERS, "EngineSection"),
    ("manual", DRIVERS, "ManualSection"),
    ("nomad", "knot-server/spaces/drivers/src/nomad/config.rs", "Section"),
    ("nomad.csi.PLUGIN", "knot-server/spaces/drivers/src/nomad/csi.rs", "Section"),
];

/// The source files with constants for the variables that have no flag.
const VARIABLES: [&str; 4] = [
    "knot-server/domain/monitoring/src/telemetry.rs",
    "knot-server/src/node/keeper.rs",
    "knot-server/src/node/probes/paths.rs",
    "knot-server/src/node/trials.rs",
];
const BUILD_VARIABLES: [&str; 2] =
    ["knot-server/spaces/agent-binary/build.rs", "knot-server/front/http/build/assets.rs"];

pub(super) fn page() -> String {
    let mut program = crate::definition();
    program.build();
    let init = program.find_subcommand("init").unwrap();
    let mut flags: Vec<_> = init.get_arguments().filter(|flag| flag.get_env().is_some()).collect();
    let defaults = defaults();
    let mut page =
        "Flags override environment variables, which override `knot.toml`, which overrides the \
                    defaults. See also [Files and values](formats.md).\n\n"
            .to_owned();
    for (section, file, name) in SECTIONS {
        let rows = keys(section, file, name).into_iter().map(|(key, comment)| {
            let variable = format!("KNOT_{}", key.to_uppercase().replace('.', "_"));
            let flag = flags.iter().position(|flag| flag.get_env().unwrap() == variable.as_str());
            let value = key.split('.').try_fold(&defaults, |table, part| table.get(part));
            let [names, default, text] = row(flag.map(|at| flags.remove(at)), &comment, value);
            assert!(
                !text.is_empty(),
                "{key} needs a doc comment, or its struct a place in SECTIONS"
            );
            [format!("`{key}`"), names, default, text]
        });
        let table = table(["Key", "Flag and variable", "Default", "Description"], rows);
        page += &match section {
            "" => format!("## Server\n\n{table}"),
            _ => format!("## `[{section}]`\n\n{table}"),
        };
    }
    let header = ["Flag and variable", "Default", "Description"];
    let without_key = flags.into_iter().map(|flag| row(Some(flag), "", None));
    let without_key = table(header, without_key.chain(variables(&VARIABLES)));
    let build = variables(&BUILD_VARIABLES).into_iter().map(|[name, _, text]| [name, text]);
    let build = table(["Variable", "Description"], build);
    format!("{page}## Settings without a key\n\n{without_key}## Build\n\n{build}")
}

/// Returns the settings of a server that has no file. Those of Nomad need an address.
fn defaults() -> toml::Value {
    let data = tempfile::tempdir().unwrap();
    let mut flags = Flags { data: Some(data.path().to_owned()), ..Flags::default() };
    flags.drivers.nomad_address = Some("http://127.0.0.1:4646".to_owned());
    toml::Value::Table(Config::load(&flags).unwrap().to_toml().parse().unwrap())
}

/// Returns the names, the default and the description. A default in words replaces the `value`, which
/// may depend on the machine.
fn row(flag: Option<&Arg>, comment: &str, value: Option<&toml::Value>) -> [String; 3] {
    let names = flag
        .map(|flag| format!("{}, `{}`", commands::names(flag), flag.get_env().unwrap().display()));
    let (mut default, mut text) = (value.map(|value| format!("`{value}`")), String::new());
    let help = flag.map(commands::help).unwrap_or_default();
    // The comment of a field that is a flag too is its help.
    let comment = Some(comment).filter(|comment| *comment != help).unwrap_or_default();
    for part in [help.as_str(), comment].into_iter().filter(|part| !part.is_empty()) {
        let (words, stated) = part.split_once(" [default: ").unzip();
        default = stated.map(|stated| stated.trim_end_matches(']').to_owned()).or(default);
        text += &format!("{}. ", words.unwrap_or(part).trim_end_matches('.'));
    }
    [names.unwrap_or_default(), default.unwrap_or_else(|| "none".to_owned()), text]
}

/// Returns the keys of a section that are not sections themselves, with their comments.
fn keys(section: &str, file: &str, name: &str) -> Vec<(String, String)> {
    let source = read(file);
    let fields = source.split_once(&format!("struct {name} {{\n")).expect(name).1;
    let fields = commented(fields.split_once("\n}").unwrap().0).into_iter();
    let keys = fields.filter_map(|(line, comment)| {
        let field = line.split_once(':')?.0.rsplit(' ').next()?;
        Some((format!("{section}.{field}").trim_start_matches('.').to_owned(), comment))
    });
    let is_section =
        |key: &str| SECTIONS.iter().any(|(section, ..)| section.trim_end_matches(".PLUGIN") == key);
    keys.filter(|(key, _)| !is_section(key)).collect()
}

/// Returns a row for each constant of these files that is named `…VARIABLE`, and has a name of knot.
fn variables(files: &[&str]) -> Vec<[String; 3]> {
    let lines = files.iter().flat_map(|file| commented(&read(file)));
    let rows = lines.filter_map(|(line, comment)| {
        let name = line.split_once("VARIABLE: &str = \"KNOT_")?.1.trim_end_matches("\";");
        let [_, default, text] = row(None, &comment, None);
        // The build sets this one itself.
        (name != "AGENT_BINARY").then(|| [format!("`KNOT_{name}`"), default, text])
    });
    rows.collect()
}

/// Returns the lines of code with their doc comments, except for the fields that serde does not write.
fn commented(source: &str) -> Vec<(String, String)> {
    let (mut lines, mut comment, mut is_skipped) = (Vec::new(), Vec::new(), false);
    for line in source.lines().map(str::trim) {
        if let Some(text) = line.strip_prefix("///") {
            comment.push(text.trim());
        } else if line.starts_with('#') {
            is_skipped |= ["#[serde(skip)]", "#[serde(skip_serializing)]"].contains(&line);
        } else {
            lines.extend((!is_skipped).then(|| (line.to_owned(), comment.join(" "))));
            (comment, is_skipped) = (Vec::new(), false);
        }
    }
    lines
}

#[test]
fn every_section_of_the_drivers_is_described() {
    assert_eq!(keys("", DRIVERS, "DriverConfig"), []);
}
