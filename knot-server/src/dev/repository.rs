//! `knot-server dev --repo`: from the address of a repository to a link that opens its space.

use std::{future::pending, time::Duration};

use knot_api::{Editor, Observed, Setup};
use knot_cli::println;
use knot_engine::Platform;
use knot_input::{
    Invalid,
    repository::{Address, Url},
};
use serde::Deserialize;

use super::{
    Error, RepositoryOptions, Up,
    editor::{self, Plan},
    knot::Knot,
    template,
};

/// How often to check whether a start has begun.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The note for the user of a space without a container.
const LOCAL: &str =
    "The space is a local one, with this machine's programs and without its devcontainer.json.";

/// Parses a pasted address. If it can be that of a page, it is; `.git` at its end says that it is not.
pub(super) fn parse(text: &str) -> Result<Address, Invalid> {
    Address::of_page(text).map_or_else(|| Address::parse(text), Ok)
}

/// A repository to open.
pub(super) struct Request<'a> {
    pub(super) address: &'a Address,
    pub(super) options: &'a RepositoryOptions,
}

/// The outcome of a [`Request`].
pub(super) struct Opened {
    /// The id of the space.
    space: String,
    readiness: Readiness,
    /// Why the space has no container, if it has none.
    no_container: Option<String>,
    /// Why the cluster has no editor, if it has none.
    no_editor: Option<String>,
}

/// How the start has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Readiness {
    Ready,
    /// The space runs, but its set-up has failed.
    SetupFailed,
    /// The start has failed or timed out.
    NotReady,
}

impl Readiness {
    /// A start of a space that runs already can succeed despite an earlier failure, so the space decides too.
    fn of(has_started: bool, space: Option<&Space>) -> Self {
        let running = space.filter(|space| space.observed == Observed::Running);
        match running.and_then(|space| space.setup.as_ref()) {
            Some(setup) if setup.has_failed() => Self::SetupFailed,
            _ if has_started => Self::Ready,
            _ => Self::NotReady,
        }
    }
}

/// The fields of a space that matter here.
#[derive(Deserialize)]
struct Space {
    id: String,
    observed: Observed,
    #[serde(default)]
    enterable: bool,
    generation: Option<String>,
    owner: String,
    template: String,
    created: String,
    repository: Option<Repository>,
    setup: Option<Setup>,
}

#[derive(Deserialize)]
struct Repository {
    url: String,
    #[serde(rename = "ref")]
    reference: Option<String>,
}

#[derive(Deserialize)]
struct Spaces {
    spaces: Vec<Space>,
}

impl Spaces {
    /// Returns the oldest space that an owner has of this template and address. Its id changes with an undelete.
    fn earlier(self, owner: &str, template: &str, address: &Address) -> Option<Space> {
        let has_address = |repository: &Repository| {
            repository.reference == address.reference
                && Url::parse(&repository.url).is_ok_and(|url| url.same_repository(&address.url))
        };
        let fits = |space: &Space| {
            space.owner == owner
                && space.template == template
                && !matches!(space.observed, Observed::Deleting | Observed::Gone)
                && space.repository.as_ref().is_some_and(has_address)
        };
        self.spaces.into_iter().filter(fits).min_by(|a, b| a.created.cmp(&b.created))
    }
}

impl Request<'_> {
    /// Allows the repository, and starts its space while the editor is added.
    pub(super) async fn open(&self, up: &Up, platform: Platform) -> Result<Opened, Error> {
        let knot = Knot::of(up).map_err(|error| Error::Repository(error.to_string()))?;
        let releases: Editor = knot.json(&["editor", "ls"]).await.map_err(Error::Repository)?;
        let plan = Plan::choose(&releases, self.options, editor::ask).await;
        let further = Vec::from_iter(self.options.allow.iter().map(String::as_str));
        let start = async {
            template::allow(&knot, &further).await.map_err(Error::Repository)?;
            self.start(&knot, platform).await
        };
        let add_editor = async { Ok::<_, Error>(plan.carry_out(&knot).await.err()) };
        let (no_editor, opened) = tokio::try_join!(add_editor, start)?;
        Ok(Opened { no_editor, ..opened })
    }

    /// Starts the space. If its container does not start, as without a network, a local space takes its place.
    async fn start(&self, knot: &Knot<'_>, platform: Platform) -> Result<Opened, Error> {
        let mut no_container = why_local(platform, &self.address.url).map(str::to_owned);
        let platform = if no_container.is_some() { Platform::Local } else { platform };
        let mut space = self.space(knot, platform).await?;
        let mut started = start_with_log(knot, &space).await;
        if platform != Platform::Local
            && let Err(why) = &started
            && let Ok(now) = show(knot, &space.id).await
            && now.observed == Observed::Failed
            && !now.enterable
        {
            no_container = Some(format!("The container did not start: {why}"));
            space = self.space(knot, Platform::Local).await?;
            started = start_with_log(knot, &space).await;
        }
        let now = show(knot, &space.id).await.ok();
        let readiness = Readiness::of(started.is_ok(), now.as_ref());
        Ok(Opened { space: space.id, readiness, no_container, no_editor: None })
    }

    /// Returns the space of an earlier run, or creates one.
    async fn space(&self, knot: &Knot<'_>, platform: Platform) -> Result<Space, Error> {
        let url = &self.address.url;
        let provided = template::provide(knot, url, platform, self.options.image.as_deref());
        let name = provided.await.map_err(Error::Repository)?;
        let all: Spaces = knot.json(&["space", "ls"]).await.map_err(Error::Repository)?;
        if let Some(space) = all.earlier(knot.user, &name, self.address) {
            return Ok(space);
        }
        let (repo, server) = (format!("--repo={url}"), knot.server.name.as_str());
        let mut create = vec![
            "space",
            "create",
            repo.as_str(),
            "--template",
            name.as_str(),
            "--server",
            server,
            "--no-start",
        ];
        create.extend(self.address.reference.iter().flat_map(|name| ["--ref", name.as_str()]));
        let space: Space = knot.json(&create).await.map_err(Error::Repository)?;
        println!("Created a space of {url}");
        Ok(space)
    }
}

/// Returns why a repository gets no container, although `best` is the machine's best platform.
fn why_local(best: Platform, url: &Url) -> Option<&'static str> {
    match best {
        Platform::Local => Some("Neither Docker nor Podman responds"),
        _ if url.is_loopback() => Some("A container cannot reach a git host on loopback"),
        _ => None,
    }
}

async fn show(knot: &Knot<'_>, space: &str) -> Result<Space, String> {
    knot.json(&["space", "show", space]).await
}

/// Starts a space, and shows its steps and the log of its downloads and builds.
async fn start_with_log(knot: &Knot<'_>, space: &Space) -> Result<(), String> {
    let id = space.id.as_str();
    let log = async {
        // Until the start has its generation, the newest log is that of the start before.
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if show(knot, id).await.is_ok_and(|now| now.generation != space.generation) {
                break;
            }
        }
        // The start succeeds without its log.
        knot.show_log(&["space", "logs", id, "--provision", "--follow"]).await;
        pending::<Result<(), String>>().await
    };
    let start = ["space", "start", id];
    tokio::select! {
        started = knot.show(&start) => started,
        never = log => never,
    }
}

impl Opened {
    /// Returns the last lines of the output. They say what is missing, and end with the link to follow.
    pub(super) fn ending(&self, sign_in: &str) -> String {
        let page = format!("{sign_in}&next=/spaces/{}", self.space);
        let mut lines = vec![String::new()];
        lines.extend(self.no_container.iter().map(|why| format!("{why}. {LOCAL}")));
        lines.extend(self.no_editor.iter().map(|why| {
            format!(
                "The space has no editor: {why}. Run this command again, or add --editor FILE|URL."
            )
        }));
        let failure = match self.readiness {
            Readiness::Ready => None,
            Readiness::SetupFailed => Some("The space's set-up has failed"),
            Readiness::NotReady => Some("The space is not ready"),
        };
        lines.extend(failure.map(|what| format!("{what}. Its page says why, and what to do.")));
        lines.push(match (failure.is_none(), &self.no_editor) {
            (true, None) => format!("Editor:   {page}?then=editor"),
            (true, Some(_)) => format!("Terminal: {page}/terminal"),
            (false, None) => format!("Page:     {page}"),
            (false, Some(_)) => format!("Page:     {page}\nTerminal: {page}/terminal"),
        });
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_later_run_finds_its_space_under_any_id() {
        let url = "https://git.example/team/app";
        let space = |id: &str, field: &str, value: Value| {
            let mut space = json!({"id": id, "observed": "stopped", "owner": "admin", "template": "git",
                "created": "2027-01-01T00:00:00.000Z", "repository": {"url": url}});
            space[field] = value;
            space
        };
        let spaces = json!({"spaces": [
            space("given away", "owner", json!("anna")),
            space("local", "template", json!("local-repository")),
            space("deleted", "observed", json!("deleting")),
            space("empty", "repository", Value::Null),
            space("pull", "repository", json!({"url": url, "ref": "refs/pull/1/head"})),
            space("copy", "created", json!("2027-01-03T00:00:00.000Z")),
            space("undeleted", "created", json!("2027-01-02T00:00:00.000Z")),
        ]});
        for (end, expected) in [("", Some("undeleted")), ("/pulls/1", Some("pull")), ("-2", None)] {
            let all: Spaces = serde_json::from_value(spaces.clone()).unwrap();
            let address = parse(&format!("{url}{end}")).unwrap();
            let found = all.earlier("admin", "git", &address).map(|space| space.id);
            assert_eq!(found.as_deref(), expected);
        }
    }

    #[test]
    fn a_git_host_on_loopback_gets_a_local_space_despite_an_engine() {
        let why = |url| why_local(Platform::Docker, &Url::parse(url).unwrap());
        assert!(why("http://localhost:3000/a/b.git").unwrap().contains("loopback"));
        assert_eq!(why("http://192.0.2.1:3000/a/b.git"), None);
    }

    #[test]
    fn a_failed_set_up_is_named_even_if_the_start_has_succeeded() {
        let space = json!({"id": "7", "observed": "running", "owner": "admin", "template": "git",
            "created": "", "setup": {"problems": ["the build failed"]}});
        let space: Space = serde_json::from_value(space).unwrap();
        let readiness = Readiness::of(true, Some(&space));
        let opened = Opened { space: space.id, readiness, no_container: None, no_editor: None };
        let text = opened.ending("/link?code=1");
        assert!(text.contains("set-up has failed") && !text.contains("Editor:"), "{text}");
    }

    #[test]
    fn the_last_link_leads_to_the_editor_only_if_nothing_is_missing() {
        for (is_ready, no_editor, last) in [
            (true, None, "Editor:   /link?code=1&next=/spaces/7?then=editor"),
            (true, Some("offline"), "Terminal: /link?code=1&next=/spaces/7/terminal"),
            (false, None, "Page:     /link?code=1&next=/spaces/7"),
            (false, Some("offline"), "Terminal: /link?code=1&next=/spaces/7/terminal"),
        ] {
            let (space, no_editor) = ("7".to_owned(), no_editor.map(str::to_owned));
            let readiness = Readiness::of(is_ready, None);
            let opened = Opened { space, readiness, no_container: None, no_editor };
            let text = opened.ending("/link?code=1");
            assert_eq!(text.lines().last(), Some(last));
            assert_eq!(text.contains("no editor: offline"), opened.no_editor.is_some(), "{text}");
            assert_eq!(text.contains("not ready"), !is_ready, "{text}");
        }
    }
}
