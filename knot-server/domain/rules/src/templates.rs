//! The rules for templates, and for what they depend on: variables and the host policy.

pub mod check;
pub mod edit;
pub mod effects;
mod names;
pub mod outgoing;
pub mod policy;
pub mod revisions;
pub mod texts;
pub mod variables;
mod write;

use std::collections::BTreeSet;

use knot_api::ApplyOutcome;
use knot_core::{
    id::Id,
    model::{Group, Template, Variable},
    names::{LookupError, Purpose},
    replica::{Batch, Committed, Doc},
    schema::Edit,
    secrets::{Sealed, SecretLocation},
};
use knot_engine::Platform;
use knot_facts::{host_policy, indexes::Among, secrets::Holder};
use knot_server_state::{
    access::{
        Caller, check_author,
        lookup::{find_template_of, template_names},
        permissions::{self, Action},
    },
    app::{App, seal::seal_if_changed},
    names::{check_certain, lookup_problem},
    problem::{Code, Problem},
};
use knot_templates::{
    render,
    rules::{self, Violation},
    template_file::{self, Password},
};
use uuid::Uuid;

use self::write::put;
use crate::secrets;

/// How many spaces an error message names at most.
const MAX_NAMED_SPACES: usize = 5;

/// The result of a write to a template.
pub struct Written {
    /// The write.
    pub committed: Committed<Template>,
    /// Whether the template is new, changed or unchanged.
    pub outcome: ApplyOutcome,
}

/// Makes the template with the name in a file equal to that file, or creates it.
pub async fn apply(app: &App, caller: &Caller, text: &str) -> Result<Written, Problem> {
    permissions::check(caller, Action::WriteTemplate)?;
    let mut parsed = parse_as(app, caller, text).await?;
    // Held until the write is done, so that no group is deleted in the meantime.
    let _guard = app.names.lock().await;
    complete(app, &mut parsed)?;
    let (templates, names) = template_names(app);
    let before = match names.find(&(), &parsed.template.name, Purpose::Writing) {
        Ok(id) => templates.iter().find(|template| template.id().uuid() == id),
        Err(LookupError::NotFound(_)) => None,
        Err(error) => return Err(lookup_problem("template", &error)),
    };
    if let Some(before) = before {
        parsed.check_replaces(before)?;
        parsed.inherit(before);
    }
    store(app, caller, before, parsed).await
}

/// Deletes a template that no space uses.
pub async fn delete(app: &App, caller: &Caller, key: &str) -> Result<Id<Template>, Problem> {
    permissions::check(caller, Action::DeleteTemplate)?;
    // Held until the deletion is done, so that no space of the template is created in the meantime.
    let _guard = app.names.lock().await;
    let template = find_template_of(app, caller, key, Purpose::Writing)?;
    check_certain("template", key)?;
    let spaces = Among::Template(template.id()).by_name(&app.replica);
    let first = spaces.take(MAX_NAMED_SPACES);
    if !first.is_empty() {
        let some: Vec<_> = first.iter().map(|space| space.name.as_str()).collect();
        let rest = spaces.count().saturating_sub(MAX_NAMED_SPACES);
        let rest = if rest > 0 { format!(" and {rest} more") } else { String::new() };
        return Err(Problem::new(
            Code::TemplateInUse,
            format!("the template is in use: delete its spaces first: {}{rest}", some.join(", ")),
        ));
    }
    let mut batch = Batch::new(caller.author());
    secrets::delete_all(&app.replica, Holder::Template(template.id()), &mut batch);
    batch.delete(template.id());
    app.replica.commit_large(batch).await?;
    tracing::info!(template = %template.id(), user = %caller.user, "template deleted");
    Ok(template.id())
}

/// Parses a file that the caller wants to save.
async fn parse_as(
    app: &App,
    caller: &Caller,
    text: &str,
) -> Result<template_file::ParsedFile, Problem> {
    let parsed = template_file::parse(text)?;
    check_author(app, caller, &parsed.template)?;
    parsed.check(job_violation(app, &parsed.template).await.into_iter().collect())?;
    Ok(parsed)
}

/// Checks a file against other documents, and fills in the ids of its groups.
pub(crate) fn complete(app: &App, parsed: &mut template_file::ParsedFile) -> Result<(), Problem> {
    let (groups, mut unknown) = group_ids(app, &parsed.groups);
    if parsed.says_all_groups && !group_ids(app, &["all".to_owned()]).0.is_empty() {
        let message =
            "a group has the name all: write `[all]` for that group, or `\"*\"` for all users";
        unknown.push(Violation { field: "groups".to_owned(), message: message.to_owned() });
    }
    parsed.template.groups = groups.into();
    Ok(parsed.check(violations_here(app, &parsed.template).into_iter().chain(unknown).collect())?)
}

/// Makes a template equal to a file, or creates one.
async fn store(
    app: &App,
    caller: &Caller,
    before: Option<&Doc<Template>>,
    parsed: template_file::ParsedFile,
) -> Result<Written, Problem> {
    if before.is_none() {
        check_new(app, &parsed)?;
    }
    let template_file::ParsedFile { template: mut wanted, password, .. } = parsed;
    let id = before.map_or_else(|| Id::from_uuid(Uuid::now_v7()), Doc::id);
    let stored = before.and_then(|before| before.registry_password.clone());
    wanted.registry_password = sealed(app, id, password, stored)?;
    let author = caller.author();
    let write = move |edit: &mut Edit<'_, Template>| {
        put(edit, wanted);
        Ok(())
    };
    let committed: Committed<Template> = match before {
        Some(before) => app.replica.edit(before.id(), author, write).await?,
        None => app.replica.put(id, author, write).await?,
    };
    let outcome = outcome(before, &committed);
    tracing::info!(template = %committed.id, ?outcome, user = %caller.user, "template applied");
    Ok(Written { committed, outcome })
}

/// Checks the file of a new template: its name must be free, and it must have the limits of the last one with that name.
fn check_new(app: &App, parsed: &template_file::ParsedFile) -> Result<(), Problem> {
    let name = &parsed.template.name;
    parsed.check(edit::name_taken(app, name).into_iter().collect())?;
    let deleted = app.replica.all_deleted::<Template>().into_iter();
    let time = |one: &Doc<Template>| app.replica.tombstone(one.id()).map(|one| one.deleted_at);
    let last = deleted.filter(|one| one.name == *name).max_by_key(time);
    Ok(last.map_or(Ok(()), |last| parsed.check_succeeds(&last))?)
}

/// Returns whether a write created or changed the template.
fn outcome(before: Option<&Doc<Template>>, committed: &Committed<Template>) -> ApplyOutcome {
    match before {
        None => ApplyOutcome::Created,
        Some(before) if before.heads() == committed.heads => ApplyOutcome::Unchanged,
        Some(_) => ApplyOutcome::Changed,
    }
}

/// Returns the violations that depend on other documents: variables that do not exist, and what the
/// host policy does not allow. Adds those that only new files are checked for.
fn violations_here(app: &App, template: &Template) -> Vec<Violation> {
    let mut violations = unknown_variables(app, template);
    let policy = host_policy::current(&app.replica);
    violations.extend(host_policy::violations_when_saved(&policy, template));
    violations.extend(render::violation_when_saved(template));
    violations.extend(rules::misread(template));
    let limit = template.platform.parse::<Platform>().ok().zip(template.memory);
    let refusal = limit.and_then(|(platform, bytes)| platform.refuses_memory(bytes));
    violations.extend(refusal.map(|message| Violation { field: "memory".to_owned(), message }));
    violations
}

/// Returns a violation for each variable that a template refers to and that does not exist.
fn unknown_variables(app: &App, template: &Template) -> Vec<Violation> {
    let existing: BTreeSet<_> =
        app.replica.list::<Variable>().iter().map(|variable| variable.name.clone()).collect();
    let unknown =
        render::variables(template).into_iter().filter(|(name, _)| !existing.contains(name));
    let violation = |(name, field): (String, String)| {
        let message = format!(
            "the variable `.var.{name}` does not exist: create it with `knot variable set {name}`"
        );
        Violation { field, message }
    };
    unknown.map(violation).collect()
}

/// Returns the ids of the groups with these names, and a violation for each one that does not exist.
fn group_ids(app: &App, names: &[String]) -> (BTreeSet<Id<Group>>, Vec<Violation>) {
    let groups = app.replica.list::<Group>();
    let (mut ids, mut violations) = (BTreeSet::new(), Vec::new());
    for name in names {
        match groups.iter().find(|group| group.name.eq_ignore_ascii_case(name)) {
            Some(group) => drop(ids.insert(group.id())),
            None => violations.push(Violation {
                field: format!("groups/{name}"),
                message: format!(
                    "the group {name} does not exist: create it with `knot group create {name}`"
                ),
            }),
        }
    }
    (ids, violations)
}

/// Returns the names of deleted groups that a template is still restricted to.
pub fn deleted_groups(app: &App, template: &Template) -> Vec<String> {
    let deleted = template.groups.iter().filter(|group| app.replica.get(**group).is_none());
    let name = |group: &Id<Group>| match app.replica.deleted(*group) {
        Some(group) => group.name.clone(),
        None => group.to_string(),
    };
    deleted.map(name).collect()
}

/// Lets the engine validate a template's job specification, if there is one.
async fn job_violation(app: &App, template: &Template) -> Option<Violation> {
    // With expressions, the job is only complete at a start.
    if template.job.is_empty() || template.job.contains("${{") {
        return None;
    }
    let why = app.cluster.check_job(template.platform.parse().ok()?, &template.job).await.err()?;
    Some(Violation { field: "job".to_owned(), message: why })
}

/// Returns the registry password to store. If the file does not change the password, the stored
/// value stays as it is.
fn sealed(
    app: &App,
    id: Id<Template>,
    password: Option<Password>,
    stored: Option<Sealed>,
) -> Result<Option<Sealed>, Problem> {
    let location = SecretLocation { doc: id.into(), field: "registry_password" };
    match (password, stored) {
        (None, _) => Ok(None),
        (Some(Password::Unchanged), Some(stored)) => Ok(Some(stored)),
        (Some(Password::Unchanged), None) => Err(Problem::new(
            Code::InvalidTemplate,
            "in `registry`: `sealed` keeps the stored password, but none is stored: enter the \
             password",
        )),
        (Some(Password::Plain(plain)), stored) => {
            seal_if_changed(app, location, &plain, stored).map(Some)
        }
    }
}
