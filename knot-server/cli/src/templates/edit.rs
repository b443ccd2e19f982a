//! `knot template edit` and `resolve`: changes of a template that keep the work of other users.

use std::{
    fs,
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    process,
};

use clap::{Args, ValueEnum};
use knot_api::{
    AppliedTemplate, CheckTemplate, Choice, Chosen, Clash, EditBasis, EditTemplate, Resolution,
    Template, TemplateDifference, TextPart, routes, short,
};
use serde_json::json;

use super::{effects, print_outcome};
use crate::{
    client::{ApiResponse, Body, Client, cause},
    context::{Context, variable},
    failure::Failure,
    input::read,
    text::clean,
};

/// How often to read a template that changes while it is read.
const MAX_READS: usize = 3;

#[derive(Debug, Args)]
pub(crate) struct Edit {
    /// Name or id of the template
    name: String,
    /// Save this file instead of opening $VISUAL or $EDITOR; - reads stdin
    #[arg(long, requires = "base")]
    file: Option<PathBuf>,
    /// Revision that the file was exported from; separate several by commas
    #[arg(long, value_name = "REVISION", requires = "file", value_delimiter = ',')]
    base: Vec<String>,
    /// Version to keep of the lines and fields that another user has changed too [default: fail]
    #[arg(long, value_name = "SIDE", ignore_case = true)]
    keep: Option<Side>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Side {
    Mine,
    Theirs,
}

#[derive(Debug, Args)]
pub(crate) struct Resolve {
    /// Name or id of the template
    name: String,
    /// Field with a conflict, such as startup_script
    field: String,
    /// New value, as in a template file; - reads stdin [default: print the merged text]
    value: Option<String>,
    /// Save the merged text
    #[arg(long, conflicts_with = "value")]
    accept: bool,
}

pub(super) async fn edit(context: &Context, arguments: Edit) -> Result<(), Failure> {
    let Edit { name, file, base, keep } = arguments;
    let client = context.client()?;
    if let Some(file) = file {
        let basis = EditBasis { heads: heads(&client, &name, &base).await?, choices: Vec::new() };
        let saved = save(&client, &name, EditTemplate { file: read(&file)?, basis }, keep).await;
        let hint = "repeat the command with `--keep mine` or `--keep theirs`";
        return print_outcome(context, &saved.map_err(|failure| failure.with_hint("clash", hint))?);
    }
    let (template, text) = export(&client, &name).await?;
    let draft = Draft::create(&text)?;
    let base: Vec<_> = template.heads.iter().map(|head| short(head)).collect();
    let saved = async {
        let basis = EditBasis { heads: template.heads, choices: Vec::new() };
        save(&client, &template.id, EditTemplate { file: draft.edit()?, basis }, keep).await
    };
    let saved = saved.await;
    match &saved {
        Err(failure) if read(&draft.0).is_ok_and(|edited| edited != text) => {
            let (name, file, base) = (clean(&template.name), draft.0.display(), base.join(","));
            let keep = if failure.has_code("clash") { " --keep mine|theirs" } else { "" };
            eprintln!("Your edit is in {file}. To save it, run:");
            eprintln!("  knot template edit {name} --file {file} --base {}{keep}", clean(&base));
        }
        _ => drop(fs::remove_file(&draft.0)),
    }
    print_outcome(context, &saved?)
}

pub(super) async fn resolve(context: &Context, arguments: Resolve) -> Result<(), Failure> {
    let Resolve { name, field, value, accept } = arguments;
    let client = context.client()?;
    let value = match value {
        Some(value) if value == "-" => read(Path::new("-"))?,
        Some(value) => value,
        None if accept => proposal(&client, &name, &field).await?,
        None => {
            let text = proposal(&client, &name, &field).await?;
            let json = json!({ "field": field, "proposal": text });
            return context.output.show(&json, |_| lines("", &text));
        }
    };
    let (target, request) = (routes::RESOLVE_TEMPLATE.at([&name]), Resolution { field, value });
    print_outcome(context, &client.send(&target, Body::Json(&request)).await?)
}

async fn proposal(client: &Client, name: &str, field: &str) -> Result<String, Failure> {
    let template: ApiResponse<Template> = client.get(&routes::GET_TEMPLATE.at([name])).await?;
    let conflict = template.value.conflicts.into_iter().find(|conflict| conflict.field == field);
    let conflict = conflict.ok_or_else(|| {
        Failure::operation(format!(
            "`{field}` has no conflict: `knot template show {name}` lists them"
        ))
    })?;
    conflict.proposal.ok_or_else(|| {
        Failure::operation(format!(
            "the values of `{field}` cannot be merged: compare them with `knot template show {name}`, \
             and give the value to keep"
        ))
    })
}

/// Returns the complete hashes of revisions.
async fn heads(client: &Client, name: &str, base: &[String]) -> Result<Vec<String>, Failure> {
    let mut heads = Vec::new();
    // `knot template show` joins several revisions with a plus.
    for revision in base.iter().flat_map(|revisions| revisions.split('+')).map(str::trim) {
        let query = [("from", revision), ("to", revision)];
        let found: ApiResponse<TemplateDifference> =
            client.query(&routes::DIFF_TEMPLATE.at([name]), &query).await?;
        heads.extend(found.value.to);
    }
    Ok(heads)
}

/// Returns a template, and its file of the same revision.
async fn export(client: &Client, name: &str) -> Result<(Template, String), Failure> {
    let mut before = client.get::<Template>(&routes::GET_TEMPLATE.at([name])).await?.value;
    for _ in 0..MAX_READS {
        let text = client.text(&routes::GET_TEMPLATE_FILE.at([&before.id])).await?;
        let after = client.get::<Template>(&routes::GET_TEMPLATE.at([&before.id])).await?.value;
        if after.heads == before.heads {
            return Ok((after, text));
        }
        before = after;
    }
    Err(Failure::operation("cannot read the template: it keeps changing; try again"))
}

/// Saves an edit. Prints its clashes, unless `keep` answers them.
async fn save(
    client: &Client,
    name: &str,
    mut request: EditTemplate,
    mut keep: Option<Side>,
) -> Result<ApiResponse<AppliedTemplate>, Failure> {
    let (file, heads) = (request.file.clone(), request.basis.heads.clone());
    effects::warn(
        client,
        &CheckTemplate { file, template: Some(name.to_owned()), heads, apply: false },
    )
    .await;
    loop {
        let sent = client.send(&routes::CHANGE_TEMPLATE.at([name]), Body::Json(&request)).await;
        let clashes = sent.as_ref().err().map(Failure::clashes).unwrap_or_default();
        let Some(side) = keep.take().filter(|_| !clashes.is_empty()) else {
            eprint!("{}", clashes.iter().map(describe).collect::<String>());
            return sent;
        };
        request.basis.choices = clashes.into_iter().map(|clash| choose(clash, side)).collect();
    }
}

/// Chooses one side of a clash. Of a text, the merged lines stay.
fn choose(Clash { field, revision, lines, .. }: Clash, side: Side) -> Choice {
    let part = |part| match (part, side) {
        (TextPart::Merged { merged: text }, _)
        | (TextPart::Clash { mine: text, .. }, Side::Mine)
        | (TextPart::Clash { theirs: text, .. }, Side::Theirs) => text,
    };
    let chosen = match side {
        _ if !lines.is_empty() => Chosen::Value(lines.into_iter().map(part).collect()),
        Side::Mine => Chosen::Mine,
        Side::Theirs => Chosen::Theirs,
    };
    Choice { field, revision, chosen }
}

/// Formats both sides of a clash: of a text, only the lines that need a choice.
fn describe(clash: &Clash) -> String {
    let (label, author) = (clean(&clash.label), clean(&clash.author));
    let sides = |place: &str, mine: &str, theirs: &str| {
        let (mine, theirs) = (lines("    ", mine), lines("    ", theirs));
        format!("{label}{place}:\n  mine:\n{mine}  theirs ({author}):\n{theirs}")
    };
    if clash.lines.is_empty() {
        return sides("", &clash.mine, &clash.theirs);
    }
    let (mut text, mut line) = (String::new(), 1);
    for part in &clash.lines {
        if let TextPart::Clash { mine, theirs } = part {
            text += &sides(&format!(", line {line}"), mine, theirs);
        }
        let (TextPart::Merged { merged: passed } | TextPart::Clash { mine: passed, .. }) = part;
        line += passed.lines().count();
    }
    text
}

/// Returns the indented lines of a text, without control characters other than tabs.
fn lines(indent: &str, text: &str) -> String {
    let safe = |line: &str| line.split('\t').map(clean).collect::<Vec<_>>().join("\t");
    text.lines().flat_map(|line| [indent.to_owned(), safe(line), "\n".to_owned()]).collect()
}

/// A file for the user's editor. Only the user can read it, since a password may be typed into it.
struct Draft(PathBuf);

impl Draft {
    fn create(text: &str) -> Result<Self, Failure> {
        let path = std::env::temp_dir().join(format!("knot-{:08x}.yaml", rand::random::<u32>()));
        let file = fs::File::options().write(true).create_new(true).mode(0o600).open(&path);
        file.and_then(|mut file| file.write_all(text.as_bytes())).map_err(|error| {
            let (path, why) = (path.display(), cause(&error));
            Failure::local(format!("cannot write {path}: {why}; set TMPDIR to another directory"))
        })?;
        Ok(Self(path))
    }

    /// Waits for the editor, and returns the text.
    fn edit(&self) -> Result<String, Failure> {
        let editor = variable("VISUAL").or_else(|| variable("EDITOR"));
        let editor = editor.unwrap_or_else(|| "vi".to_owned());
        let words = shlex::split(&editor).unwrap_or_default();
        let status = match words.split_first() {
            Some((program, rest)) => {
                process::Command::new(program).args(rest).arg(&self.0).status()
            }
            None => Err(io::ErrorKind::InvalidInput.into()),
        };
        match status {
            Ok(status) if status.success() => read(&self.0),
            Ok(status) => {
                Err(Failure::local(format!("nothing was saved: `{editor}` failed ({status})")))
            }
            Err(error) => Err(Failure::local(format!(
                "cannot run `{editor}`: {}; name your editor in VISUAL or EDITOR",
                cause(&error)
            ))),
        }
    }
}
