//! The repositories of spaces, and the set-up that they describe.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The repository to create a space from.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NewRepository {
    /// The address: `https://…`, `ssh://…` or `user@host:path`, without a password. The address of a page, such
    /// as a pull request, also supplies the default for `ref`, unless a repository could have that address.
    pub url: String,
    /// A branch, a tag, a full ref or a commit; the repository's default branch if left out.
    #[serde(rename = "ref", default, skip_serializing_if = "Option::is_none")]
    pub reference: Option<String>,
    /// The path of the `devcontainer.json` to use, if the repository has several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config: Option<String>,
    /// The template, instead of the request's `template`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub template: Option<String>,
    /// An access token for the repository. It is stored as a secret of the caller, for this repository
    /// only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The user name that belongs to the token, if the git host needs one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_user: Option<String>,
}

/// Leaves out the token, and the address, which users may have put one into.
impl fmt::Debug for NewRepository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewRepository").finish_non_exhaustive()
    }
}

/// The repository of a space, and the state of its checkout. Programs in the space can choose what
/// `branch`, `commit`, `folder` and `user` say.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct SpaceRepository {
    /// The address.
    pub url: String,
    /// The ref that the space was created with; null for the default branch.
    #[serde(rename = "ref")]
    pub reference: Option<String>,
    /// The path of the `devcontainer.json` that users have chosen, or else of the one in use.
    pub config: Option<String>,
    /// The branch of the checkout; null before the clone, and if the head is detached.
    pub branch: Option<String>,
    /// The commit of the checkout; null before the clone.
    pub commit: Option<String>,
    /// The directory in which terminals and editors open.
    pub folder: Option<String>,
    /// The user of terminals.
    pub user: Option<String>,
    /// Whether the configuration has changed since the space was built.
    pub rebuild_available: bool,
    /// The variables that the repository recommends, and that the space does not get.
    pub missing_secrets: Vec<String>,
    /// The labels of the ports that the repository names, by their number.
    pub ports: BTreeMap<String, String>,
    /// Whether the space gets its owner's secrets.
    pub consent: bool,
}

impl SpaceRepository {
    /// Returns the address without its scheme, its user and `.git`, such as `git.example/team/app`.
    pub fn short_url(&self) -> String {
        let (rest, is_scp) =
            self.url.split_once("://").map_or((&*self.url, true), |(_, rest)| (rest, false));
        let rest = rest
            .split_once('@')
            .filter(|(user, _)| !user.contains('/'))
            .map_or(rest, |(_, rest)| rest);
        let rest = rest.trim_end_matches(".git");
        if is_scp && !rest.starts_with('[') { rest.replacen(':', "/", 1) } else { rest.to_owned() }
    }

    /// Returns the last segment of the address, without `.git`.
    pub fn name(&self) -> String {
        knot_input::repository::Url::parse(&self.url).map(|url| url.name()).unwrap_or_default()
    }

    /// Returns what the checkout is at: its branch, else its commit in short form, else the ref that was
    /// asked for. It is empty if none is known.
    pub fn position(&self) -> String {
        let commit = || self.commit.as_deref().map(super::short);
        self.branch.clone().or_else(commit).or_else(|| self.reference.clone()).unwrap_or_default()
    }
}

/// How the newest start has set up a space. A repository can choose parts of all these texts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Setup {
    /// The steps so far.
    pub steps: Vec<SetupStep>,
    /// The repository's requests that knot leaves out. Those that need an action come first.
    pub omissions: Vec<Omission>,
    /// What has failed, each with its cause and remedy.
    pub problems: Vec<String>,
    /// The names of the services that run next to the space.
    pub services: Vec<String>,
    /// Those services with their states, sorted by name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub service_states: Vec<crate::Service>,
    /// Whether commands such as `postCreateCommand` have yet to end. The space may run already.
    pub unfinished: bool,
}

impl Setup {
    /// Returns whether it has had a problem. Its space may run, but must not look healthy.
    pub fn has_failed(&self) -> bool {
        !self.problems.is_empty()
    }

    /// Returns the number of omissions that need no action.
    pub fn harmless_count(&self) -> usize {
        self.omissions.iter().filter(|one| one.harmless).count()
    }

    /// Returns the newest step that is still running.
    pub fn current_step(&self) -> Option<&SetupStep> {
        self.steps.iter().rfind(|step| step.running)
    }
}

/// One step of a set-up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct SetupStep {
    /// The name, such as `clone` or `postCreateCommand`.
    pub name: String,
    /// Its duration in milliseconds; null if it has not ended, or was interrupted.
    pub millis: Option<u64>,
    /// Whether it is still running.
    pub running: bool,
    /// Whether it has failed.
    pub failed: bool,
    /// The kind of the log that has its lines: `provision` or `container`. Each begins with `[NAME] `.
    pub log: String,
}

/// Something that a repository asks for, and that knot leaves out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Omission {
    /// The file, image or Feature that asks for it.
    pub source: String,
    /// The request, such as `capAdd: SYS_PTRACE`.
    pub what: String,
    /// Why it is left out, and what to do.
    pub why: String,
    /// Whether it needs no action.
    pub harmless: bool,
}

impl fmt::Display for Omission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (from {}): {}", self.what, self.source, self.why)
    }
}
