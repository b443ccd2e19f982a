//! Spaces with a repository: the request that creates one, and what commands print of its set-up.

use std::time::Duration;

use knot_api::{NewRepository, Setup, SetupStep, Space, SpaceRepository};
use knot_input::repository::Address;

use super::arguments::Repository;
use crate::{
    failure::Failure,
    input::read_line,
    text::{Cell, Colour, clean},
    time::format_duration,
};

/// Moves an address from the place of the name to `options`, and returns the name that is left.
pub(super) fn take_address(
    name: Option<String>,
    options: &mut Repository,
    has_template: bool,
) -> Result<Option<String>, Failure> {
    // An invalid address may contain a password, so it must not be sent as a name.
    let is_address =
        name.as_ref().is_some_and(|word| word.contains(':') || Address::parse(word).is_ok());
    let needs_repository =
        options.reference.is_some() || options.config.is_some() || options.token_stdin;
    let why = match (is_address, &options.repo) {
        (true, None) => {
            // Unlike `--repo`, this is the place for a pasted address.
            options.repo = match name.as_deref().and_then(Address::of_page) {
                Some(page) => {
                    options.reference = options.reference.take().or(page.reference);
                    Some(page.url.to_string())
                }
                None => name,
            };
            return Ok(None);
        }
        (true, Some(_)) => "it has two addresses; with --repo, the first argument is its name",
        (false, None) if needs_repository => {
            "--ref, --config and --token-stdin need a repository; add --repo URL"
        }
        (false, None) if !has_template => {
            "it needs a repository or a template; write `knot create URL`, or add --repo URL or \
             --template NAME"
        }
        (false, _) => return Ok(name),
    };
    Err(Failure::usage(format!("cannot create the space: {why}")))
}

/// Returns the repository to send, if the options name one.
pub(super) fn request(options: Repository) -> Result<Option<NewRepository>, Failure> {
    let Repository { repo, reference, config, token_stdin, token_user } = options;
    let Some(repo) = repo else { return Ok(None) };
    // An address with a password must not even be sent.
    let address = Address::parse(&repo).map_err(Failure::usage)?;
    let (url, reference) = (address.url, reference.or(address.reference));
    let token = token_stdin.then(|| read_line("token")).transpose()?;
    let token_user = token_user.or(url.http_user().filter(|_| token_stdin).map(str::to_owned));
    let url = url.to_string();
    Ok(Some(NewRepository { url, reference, config, template: None, token, token_user }))
}

/// Returns the lines that follow the outcome of a start: what still runs, what has failed, and what was
/// left out. The outcome has the space's `cause` already.
pub(super) fn remarks(space: &Space, withheld: &[String]) -> String {
    let Some(setup) = &space.setup else { return String::new() };
    let (name, step) = (&space.name, setup.current_step().map(|step| step.name.as_str()));
    let running = if setup.unfinished {
        let step = step.unwrap_or("the set-up");
        Some(format!(
            "Still running: {step}; wait for it with `knot space start {name} --wait=setup`"
        ))
    } else {
        step.map(|step| format!("Still running: {step}; see `knot space show {name}`"))
    };
    let lines =
        findings(space, withheld).into_iter().map(|(label, text, _)| format!("{label}: {text}"));
    lines.chain(running).map(|line| clean(&line) + "\n").collect()
}

/// Returns the lines of `knot space show`.
pub(super) fn lines(space: &Space, withheld: &[String]) -> Vec<(&'static str, Cell)> {
    let mut lines = Vec::new();
    if let Some(repository) = &space.repository {
        let optional = [
            ("Ref", &repository.reference),
            ("Branch", &repository.branch),
            ("Commit", &repository.commit),
            ("Configuration", &repository.config),
            ("Folder", &repository.folder),
            ("User", &repository.user),
        ];
        lines.push(("Repository", Cell::from(repository.url.clone())));
        lines
            .extend(optional.map(|(label, text)| (label, text.clone().unwrap_or_default().into())));
    }
    if let Some(setup) = &space.setup {
        lines.push(("Services", super::services::summary(setup).into()));
        lines.extend(setup.steps.iter().map(|one| ("Step", step(one))));
    }
    let findings = findings(space, withheld).into_iter();
    lines.extend(findings.map(|(label, text, colour)| (label, Cell::coloured(text, Some(colour)))));
    if let Some(count @ 1..) = space.setup.as_ref().map(Setup::harmless_count) {
        lines.push(("Harmless", format!("{count} left out; --json has the details").into()));
    }
    lines
}

fn step(step: &SetupStep) -> Cell {
    let took = step.millis.map(|millis| match millis {
        ..10_000 => format!("{}.{}s", millis / 1_000, millis % 1_000 / 100),
        _ => format_duration(Duration::from_millis(millis)),
    });
    let (state, colour) = match took {
        Some(took) if step.failed => (format!("failed after {took}"), Some(Colour::Bad)),
        Some(took) => (took, None),
        None if step.failed => ("failed".to_owned(), Some(Colour::Bad)),
        None if step.running => ("running".to_owned(), Some(Colour::Busy)),
        None => ("interrupted".to_owned(), None),
    };
    Cell::coloured(format!("{} ({state})", step.name), colour)
}

/// Returns what needs the user's attention, each with its label and colour.
fn findings(space: &Space, withheld: &[String]) -> Vec<(&'static str, String, Colour)> {
    let mut all = Vec::new();
    if let Some(setup) = &space.setup {
        let cause = space.cause.as_deref().unwrap_or_default();
        let problems = setup.problems.iter().filter(|problem| !cause.contains(*problem));
        all.extend(problems.map(|problem| ("Problem", problem.clone(), Colour::Bad)));
        let urgent = setup.omissions.iter().filter(|one| !one.harmless);
        all.extend(urgent.map(|one| ("Left out", one.to_string(), Colour::Busy)));
    }
    if space.rebuild_available() {
        let text = format!("available; run `knot space rebuild {}`", space.name);
        all.push(("Rebuild", text, Colour::Busy));
    }
    let Some(repository) = &space.repository else { return all };
    let mut steps = space.setup.iter().flat_map(|setup| &setup.steps);
    if repository.commit.is_none() && steps.any(|step| step.name == "clone" && step.failed) {
        all.push(("Address", correction(&space.name, repository), Colour::Busy));
    }
    let mut missing = repository.missing_secrets.clone();
    missing.retain(|name| !withheld.contains(name));
    if !missing.is_empty() {
        let text = format!("{}; see `knot secret --help`", missing.join(", "));
        all.push(("Missing secrets", text, Colour::Busy));
    }
    all
}

/// Returns how to correct the address of a repository that could not be cloned.
fn correction(name: &str, repository: &SpaceRepository) -> String {
    let options = Address::of_page(&repository.url).and_then(|page| {
        let (url, reference) =
            (page.url.to_string(), repository.reference.clone().or(page.reference));
        let reference = reference.iter().flat_map(|reference| ["--ref", reference.as_str()]);
        let words = Vec::from_iter(["--repo", url.as_str()].into_iter().chain(reference));
        shlex::try_join(words).ok()
    });
    match options {
        Some(options) => format!("if it is that of a page, run `knot space edit {name} {options}`"),
        None => format!("if it is wrong, run `knot space edit {name} --repo URL`"),
    }
}

/// Returns the repository and its branch, for a list.
pub(super) fn summary(space: &Space) -> String {
    let Some(repository) = &space.repository else { return String::new() };
    match repository.position().as_str() {
        "" => repository.short_url(),
        position => format!("{} ({position})", repository.short_url()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(repo: Option<&str>, reference: Option<&str>) -> Repository {
        let (repo, reference) = (repo.map(str::to_owned), reference.map(str::to_owned));
        Repository { repo, reference, config: None, token_stdin: false, token_user: None }
    }

    #[test]
    fn an_address_in_the_place_of_the_name_is_the_repository() {
        for address in [
            "https://git.example/team/shop.git",
            "ssh://git@git.example:2222/team/shop",
            "git@git.example:team/shop.git",
            "git.example/team/shop",
            "https://anna:secret@git.example/team/shop",
        ] {
            let mut given = options(None, Some("fix"));
            assert_eq!(take_address(Some(address.to_owned()), &mut given, true).unwrap(), None);
            assert_eq!(given.repo.as_deref(), Some(address));
        }
    }

    #[test]
    fn the_address_of_a_page_is_sent_as_a_repository_and_a_ref() {
        for (host, given, expected) in [
            ("github.com", None, "refs/pull/7/head"),
            ("github.com", Some("fix"), "fix"),
            ("git.example", None, "refs/pull/7/head"),
            ("git.example", Some("fix"), "fix"),
        ] {
            let (page, mut given) = (format!("{host}/team/shop/pull/7"), options(None, given));
            assert_eq!(take_address(Some(page), &mut given, false).unwrap(), None);
            let sent = request(given).unwrap().unwrap();
            assert_eq!(sent.url, format!("https://{host}/team/shop"));
            assert_eq!(sent.reference.as_deref(), Some(expected));
        }
    }

    #[test]
    fn the_option_opens_a_page_whose_address_names_no_repository() {
        for page in ["github.com/team/shop/pull/new/fix", "git.example/team/shop/-/tree/fix"] {
            let sent = request(options(Some(page), None)).unwrap().unwrap();
            assert!(sent.url.ends_with("/team/shop"), "{}", sent.url);
            assert_eq!(sent.reference.as_deref(), Some("fix"));
        }
    }

    #[test]
    fn an_address_with_two_readings_is_sent_as_it_is_and_a_failed_clone_names_the_other() {
        let url = "https://git.example/team/shop/src/branch/a&b";
        let sent = request(options(Some(url), None)).unwrap().unwrap();
        assert_eq!((&sent.url, sent.reference), (&url.replace('&', "%26"), None));
        let advice =
            correction("shop", &SpaceRepository { url: sent.url, ..SpaceRepository::default() });
        let words = shlex::split(advice.split('`').nth(1).unwrap()).unwrap();
        assert_eq!(words[4..], ["--repo", "https://git.example/team/shop", "--ref", "a&b"]);
    }

    #[test]
    fn a_name_needs_a_template_or_a_repository() {
        let take = |word: &str, mut given, has_template| {
            take_address(Some(word.to_owned()), &mut given, has_template).ok().flatten()
        };
        let address = "https://git.example/team/shop";
        assert_eq!(take("shop", options(None, None), true).as_deref(), Some("shop"));
        assert_eq!(take("shop", options(Some(address), None), false).as_deref(), Some("shop"));
        for (word, mut given, has_template) in [
            ("shop", options(None, None), false),
            ("shop", options(None, Some("fix")), true),
            (address, options(Some(address), None), true),
        ] {
            let failure =
                take_address(Some(word.to_owned()), &mut given, has_template).unwrap_err();
            assert!(failure.has_code("usage"), "{failure}");
        }
    }
}
