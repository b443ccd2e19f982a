//! `knot template`: manages templates, from which spaces are created.

mod edit;
mod effects;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use serde_json::json;

use super::client::{ApiResponse, Body};
use super::context::Context;
use super::failure::Failure;
use super::input::{self, parse_duration};
use super::output::print;
use super::text::{Cell, Colour, bytes, clean, conflicts, details, table};
use super::time::age;
use super::update;
use knot_api::routes;
use knot_api::{
    AppliedTemplate, ApplyOutcome, CheckTemplate, FieldDifference, RetireTemplate, RevertTemplate,
    Starter, Template, TemplateDifference, TemplateRevisions, Templates, short,
};
use knot_input::{duration, outgoing::Entry};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create or change a template from a YAML file
    Apply {
        /// Template file; - reads stdin
        file: PathBuf,
        /// Only print what the file would do to existing spaces
        #[arg(long)]
        check: bool,
    },
    /// Edit a template's file, and merge the result with the edits of other users
    Edit(edit::Edit),
    /// Resolve the conflict of a field, with a value or by merging the lines of a text
    Resolve(edit::Resolve),
    /// Print the template file for a common stack, or list these starters
    Starter {
        /// Name of the starter [default: list them]
        name: Option<String>,
    },
    /// List templates
    #[command(visible_alias = "list")]
    Ls,
    /// Show a template
    Show {
        /// Name or id of the template
        name: String,
        /// Print the template file, which `apply` accepts
        #[arg(long, conflicts_with = "json")]
        yaml: bool,
    },
    /// Delete a template; fails if spaces use it
    #[command(visible_alias = "rm")]
    Delete {
        /// Name or id of the template
        name: String,
    },
    /// List the revisions of a template, with author and time
    History {
        /// Name or id of the template
        name: String,
        /// Maximum number of revisions to list
        #[arg(long, value_name = "N", default_value_t = 50)]
        limit: usize,
    },
    /// Compare two revisions of a template
    Diff {
        /// Name or id of the template
        name: String,
        /// The earlier revision [default: the one before TO]
        from: Option<String>,
        /// The later revision [default: the newest]
        to: Option<String>,
    },
    /// Return a template to an earlier revision
    Revert {
        /// Name or id of the template
        name: String,
        /// The revision's hash, or its first digits
        revision: String,
    },
    /// Allow no new spaces from a template; existing ones keep working
    Retire {
        /// Name or id of the template
        name: String,
        /// Allow new spaces again
        #[arg(long)]
        undo: bool,
    },
    /// Let the spaces of a template connect to a host; running ones need no restart
    Allow(Hosts),
    /// Remove a host from a template's `outgoing`; open connections to it end
    Deny(Hosts),
    /// List the running spaces that have an update available
    Outdated {
        /// Name or id of the template
        name: String,
    },
    /// Restart the running spaces that have an update available; stops after a failure
    Update {
        /// Name or id of the template
        name: String,
        /// Number of spaces to restart at a time
        #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
        batch_size: u16,
        /// Time limit for each restart, such as 30s, 5m or 1h30m
        #[arg(long, value_name = "TIME", default_value = "15m", value_parser = parse_duration)]
        timeout: Duration,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Hosts {
    /// Name or id of the template
    name: String,
    /// Such as git.example, '*.packages.example:443' or 10.1.0.0/16
    #[arg(required = true, value_name = "HOST", value_parser = Entry::parse)]
    hosts: Vec<Entry>,
}

/// Runs a subcommand.
pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::Apply { file, check } => apply(context, &file, check).await,
        Command::Edit(arguments) => edit::edit(context, arguments).await,
        Command::Resolve(arguments) => edit::resolve(context, arguments).await,
        Command::Starter { name: Some(name) } => starter(context, &name),
        Command::Starter { name: None } => starters(context),
        Command::Ls => list(context).await,
        Command::Show { name, yaml: true } => {
            let text = context.client()?.text(&routes::GET_TEMPLATE_FILE.at([&name])).await?;
            print(&text)
        }
        Command::Show { name, yaml: false } => show(context, &name).await,
        Command::Delete { name } => delete(context, &name).await,
        Command::History { name, limit } => history(context, &name, limit).await,
        Command::Diff { name, from, to } => diff(context, &name, from, to).await,
        Command::Revert { name, revision } => revert(context, &name, revision).await,
        Command::Retire { name, undo } => retire(context, &name, !undo).await,
        Command::Allow(hosts) => change_outgoing(context, routes::ALLOW_OUTGOING, hosts).await,
        Command::Deny(hosts) => change_outgoing(context, routes::DENY_OUTGOING, hosts).await,
        Command::Outdated { name } => update::outdated(context, &name).await,
        Command::Update { name, batch_size, timeout } => {
            update::run(context, &name, usize::from(batch_size), timeout).await
        }
    }
}

fn starter(context: &Context, name: &str) -> Result<(), Failure> {
    let Starter { file, .. } = Starter::named(name).ok_or_else(|| {
        let name = clean(name);
        Failure::local(format!("unknown starter `{name}`: list them with `knot template starter`"))
    })?;
    context.output.show(&json!({ "name": name, "file": file }), |_| file.to_owned())
}

fn starters(context: &Context) -> Result<(), Failure> {
    let all =
        Starter::ALL.iter().map(|Starter { name, file, .. }| json!({ "name": name, "file": file }));
    context.output.show(&json!({ "starters": all.collect::<Vec<_>>() }), |colour| {
        let row = |starter: &Starter| {
            ["name", "image", "description"].map(|field| starter.field(field).into())
        };
        table(["NAME", "IMAGE", "DESCRIPTION"], Starter::ALL.iter().map(row).collect(), colour)
    })
}

async fn history(context: &Context, name: &str, limit: usize) -> Result<(), Failure> {
    let limit = limit.to_string();
    let query = [("limit", limit.as_str())];
    let response: ApiResponse<TemplateRevisions> =
        context.client()?.query(&routes::LIST_REVISIONS.at([name]), &query).await?;
    context.output.show(&response.raw, |colour| {
        let rows = response.value.revisions.into_iter().map(|revision| {
            let used = revision.used_for_invalid.then_some("in use until the conflict is resolved");
            [
                short(&revision.id).into(),
                age(&revision.time, response.now).into(),
                revision.author.into(),
                used.map_or_else(|| revision.fields.join(", "), str::to_owned).into(),
            ]
        });
        table(["REVISION", "AGE", "BY", "FIELDS"], rows.collect(), colour)
    })
}

async fn diff(
    context: &Context,
    name: &str,
    from: Option<String>,
    to: Option<String>,
) -> Result<(), Failure> {
    let query = [("from", from), ("to", to)];
    let query: Vec<(&str, &str)> =
        query.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?))).collect();
    let response: ApiResponse<TemplateDifference> =
        context.client()?.query(&routes::DIFF_TEMPLATE.at([name]), &query).await?;
    context.output.show(&response.raw, |_| {
        if response.value.fields.is_empty() {
            return "The revisions are identical\n".to_owned();
        }
        response.value.fields.iter().map(format_difference).collect()
    })
}

/// Formats a changed field: its name, then the changed lines.
fn format_difference(change: &FieldDifference) -> String {
    let mut text = format!("{}:\n", clean(&change.field));
    for line in change.lines() {
        text.push_str(&format!("  {}\n", clean(&line)));
    }
    text
}

async fn revert(context: &Context, name: &str, revision: String) -> Result<(), Failure> {
    let request = RevertTemplate { revision };
    let target = routes::REVERT_TEMPLATE.at([name]);
    let response: ApiResponse<AppliedTemplate> =
        context.client()?.send(&target, Body::Json(&request)).await?;
    print_outcome(context, &response)
}

async fn retire(context: &Context, name: &str, retired: bool) -> Result<(), Failure> {
    let request = RetireTemplate { retired };
    let target = routes::RETIRE_TEMPLATE.at([name]);
    let response: ApiResponse<AppliedTemplate> =
        context.client()?.send(&target, Body::Json(&request)).await?;
    context.output.show(&response.raw, |_| {
        let name = clean(&response.value.template.name);
        match retired {
            true => {
                format!("Retired {name}: it allows no new spaces, and existing ones keep working\n")
            }
            false => format!("{name} allows new spaces again\n"),
        }
    })
}

async fn change_outgoing(
    context: &Context,
    entry: routes::Entry<2>,
    Hosts { name, hosts }: Hosts,
) -> Result<(), Failure> {
    let (client, mut last) = (context.client()?, None::<ApiResponse<AppliedTemplate>>);
    for host in hosts {
        last = Some(client.query(&entry.at([&name, &host.to_string()]), &[]).await?);
    }
    let Some(ApiResponse { value: AppliedTemplate { template, warnings, .. }, raw, .. }) = last
    else {
        return Ok(());
    };
    for warning in &warnings {
        eprintln!("knot: warning: {}", clean(warning));
    }
    let hosts = template.outgoing_text().unwrap_or_default();
    context.output.show(&raw, |_| {
        clean(&format!("Spaces of {} may connect to {hosts}", template.name)) + "\n"
    })
}

async fn apply(context: &Context, file: &Path, only_check: bool) -> Result<(), Failure> {
    let client = context.client()?;
    let text = input::read(file)?;
    let request =
        CheckTemplate { file: text.clone(), template: None, heads: Vec::new(), apply: true };
    if only_check {
        return effects::print(context, &effects::check(&client, &request).await?);
    }
    effects::warn(&client, &request).await;
    let response: ApiResponse<AppliedTemplate> =
        client.send(&routes::APPLY_TEMPLATE.at([]), Body::<()>::Yaml(text)).await?;
    print_outcome(context, &response)
}

/// Prints what a write to a template did.
fn print_outcome(
    context: &Context,
    response: &ApiResponse<AppliedTemplate>,
) -> Result<(), Failure> {
    context.output.show(&response.raw, |_| {
        let template = &response.value.template;
        let (name, revision) = (clean(&template.name), clean(&template.revision()));
        match response.value.outcome {
            ApplyOutcome::Created => format!("Created {name}, revision {revision}\n"),
            ApplyOutcome::Changed => {
                let hosts = template.outgoing.as_ref().map_or("", |_| " and `outgoing`");
                format!("Changed {name}, revision {revision}; time limits{hosts} apply at once, most other changes at a space's next start\n")
            }
            ApplyOutcome::Unchanged => format!("{name} is unchanged, revision {revision}\n"),
        }
    })
}

async fn list(context: &Context) -> Result<(), Failure> {
    let response: ApiResponse<Templates> =
        context.client()?.get(&routes::LIST_TEMPLATES.at([])).await?;
    context.output.show(&response.raw, |colour| {
        if response.value.templates.is_empty() {
            return "There are no templates; create one with `knot template apply FILE`\n"
                .to_owned();
        }
        let rows = response.value.templates.into_iter().map(|template| {
            let (revision, audience) = (template.revision(), template.audience());
            let note = match (&template.invalid, template.retired) {
                (Some(_), _) => {
                    Cell::coloured("invalid after conflicting edits", Some(Colour::Bad))
                }
                (None, true) => "retired".into(),
                (None, false) => "".into(),
            };
            [
                template.name.into(),
                template.platform.into(),
                template.image.into(),
                revision.into(),
                audience.into(),
                note,
                template.description.into(),
            ]
        });
        table(
            ["NAME", "PLATFORM", "IMAGE", "REVISION", "FOR", "NOTE", "DESCRIPTION"],
            rows.collect(),
            colour,
        )
    })
}

async fn show(context: &Context, name: &str) -> Result<(), Failure> {
    let response: ApiResponse<Template> =
        context.client()?.get(&routes::GET_TEMPLATE.at([name])).await?;
    context.output.show(&response.raw, |colour| {
        let template = response.value;
        let command =
            shlex::try_join(template.command.iter().map(String::as_str)).unwrap_or_default();
        let (revision, audience) = (template.revision(), template.audience());
        let outgoing = template.outgoing_text();
        let mut pairs: Vec<(&str, Cell)> = vec![
            ("Name", template.name.into()),
            ("Description", template.description.into()),
            ("Platform", template.platform.into()),
            ("Image", template.image.into()),
            ("Command", command.into()),
        ];
        pairs.extend(
            template
                .environment
                .into_iter()
                .map(|(name, value)| ("Variable", format!("{name}={value}").into())),
        );
        pairs.extend(
            template
                .volumes
                .into_iter()
                .map(|(name, path)| ("Volume", format!("{name} at {path}").into())),
        );
        let services = template.services.iter();
        pairs.extend(services.map(|(name, image)| ("Service", format!("{name}: {image}").into())));
        let yes = |is_on: bool| Cell::from(if is_on { "yes" } else { "" });
        pairs.extend([
            ("Repositories", template.repositories.join(", ").into()),
            ("Dev containers", yes(template.devcontainer)),
            ("Runtime", template.runtime.unwrap_or_default().into()),
            ("Keeps all files", yes(template.persists_all)),
            ("Docker inside", yes(template.allow_docker)),
            ("Privileged", yes(template.privileged)),
            ("Network", template.network.unwrap_or_default().into()),
            ("Connects to", outgoing.unwrap_or_default().into()),
            ("Lives at most", template.max_ttl.map(duration::format).unwrap_or_default().into()),
            (
                "Deleted if stopped for",
                template.delete_after.map(duration::format).unwrap_or_default().into(),
            ),
            ("Memory", template.memory.map(bytes).unwrap_or_default().into()),
            ("CPUs", template.cpus.map(|cpus| cpus.to_string()).unwrap_or_default().into()),
            ("Revision", revision.into()),
            ("Id", template.id.into()),
        ]);
        let retired = if template.retired { "yes; allows no new spaces" } else { "" };
        pairs.extend([
            ("Retired", retired.into()),
            ("For", audience.into()),
            ("Groups", template.groups.join(", ").into()),
            ("Zones", template.zones.join(", ").into()),
        ]);
        pairs.extend(template.parameters.into_iter().map(|parameter| {
            let default = parameter.default.map(|value| format!(", default {value}"));
            let required = if parameter.required && default.is_none() { ", required" } else { "" };
            let separator = if parameter.description.is_empty() { "" } else { ": " };
            let text = format!(
                "{} ({}{}{required}){separator}{}",
                parameter.name,
                parameter.kind,
                default.unwrap_or_default(),
                parameter.description
            );
            ("Parameter", text.into())
        }));
        if let Some(invalid) = template.invalid {
            let used = match invalid.used {
                Some(used) => {
                    format!("until you apply a valid file, starts use revision {}", short(&used))
                }
                None => "until you apply a valid file, no space can start".to_owned(),
            };
            let problems = invalid.problems.iter().map(ToString::to_string);
            let invalid =
                problems.chain([used]).map(|line| Cell::coloured(line, Some(Colour::Bad)));
            pairs.extend(invalid.map(|line| ("Invalid", line)));
        }
        pairs.extend(conflicts(&template.conflicts));
        let merging = template.conflicts.iter().filter(|conflict| conflict.proposal.is_some());
        pairs.extend(merging.map(|conflict| {
            let command = format!("knot template resolve {name} {}", conflict.field);
            ("Proposal", format!("`{command}` prints the merged text; --accept saves it").into())
        }));
        details(pairs, colour)
    })
}

async fn delete(context: &Context, name: &str) -> Result<(), Failure> {
    let client = context.client()?;
    let template: ApiResponse<Template> = client.get(&routes::GET_TEMPLATE.at([name])).await?;
    client
        .delete(&routes::DELETE_TEMPLATE.at([client.key_to_delete(name, &template.value.id)]))
        .await?;
    let (id, name) = (template.value.id, template.value.name);
    let result = json!({ "id": id, "name": name, "state": "gone" });
    context.output.show(&result, |_| format!("Deleted {}\n", clean(&name)))
}
