//! Spaces, and the requests that change them.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Conflict, EditBasis, NewRepository, OtherCopy, Setup, SpaceRepository, ports};

/// The desired state of a space: what its users asked for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Desired {
    /// Not running.
    #[default]
    Stopped,
    /// Running.
    Running,
}

/// The observed state of a space: what its home last saw.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Observed {
    /// The space was never started.
    #[default]
    Created,
    /// Its home is preparing the image, volumes and container.
    Provisioning,
    /// Its container is running, but its agent has not connected yet.
    Starting,
    /// Its agent is connected.
    Running,
    /// Its container is being stopped.
    Stopping,
    /// Stopped.
    Stopped,
    /// The last operation failed; `cause` says why.
    Failed,
    /// Its container and volumes are being removed.
    Deleting,
    /// The space was deleted, and nothing is left on its engine.
    Gone,
    /// The server that sent the response cannot reach the space's home.
    Unreachable,
    /// A state from a newer version of knot.
    #[serde(other)]
    Unknown,
}

impl fmt::Display for Desired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stopped => "stopped",
            Self::Running => "running",
        })
    }
}

impl fmt::Display for Observed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Created => "created",
            Self::Provisioning => "provisioning",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Stopping => "stopping",
            Self::Stopped => "stopped",
            Self::Failed => "failed",
            Self::Deleting => "deleting",
            Self::Gone => "gone",
            Self::Unknown => "unknown",
            Self::Unreachable => "unreachable",
        })
    }
}

/// A space: a user's development environment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Space {
    /// The space's identifier.
    pub id: String,
    /// The space's name, unique among those of its owner.
    pub name: String,
    /// The owner's name.
    pub owner: String,
    /// The owner's identifier.
    pub owner_id: String,
    /// The template's name.
    pub template: String,
    /// The template's identifier.
    pub template_id: String,
    /// The name of the template's icon; empty for the default.
    #[serde(default)]
    pub template_icon: String,
    /// The features that the template disables: `terminal`, `exec`, `ssh` or `ports`.
    #[serde(default)]
    pub disabled_features: Vec<String>,
    /// The desired state: what users asked for.
    pub desired: Desired,
    /// The observed state.
    pub observed: Observed,
    /// Whether commands and terminals work now. They also do while the startup script runs, and after
    /// it has failed.
    #[serde(default)]
    pub enterable: bool,
    /// Whether the space is or was shared, or was given away, and its owner has not consented since. It then starts
    /// without its owner's secrets and its secret parameters, and on a network of its own.
    #[serde(default)]
    pub apart: bool,
    /// Whether the users with whom the space is shared cannot enter it yet, because it has started with its owner's
    /// secrets, network or old files. A restart ends that. So does the owner's consent, except for old files.
    #[serde(default)]
    pub awaits_restart: bool,
    /// Whether the home must still restart the space, to end the programs of a former guest or owner.
    #[serde(default)]
    pub restart_due: bool,
    /// The reason for the observed state, if there is one. Always set if the state is `failed`.
    pub cause: Option<String>,
    /// The parts of `cause` that say where its files are. They report no failure.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<Notice>,
    /// When the space entered the observed state.
    pub since: Option<String>,
    /// The result of its health check; null if it has none.
    #[serde(default)]
    pub health: Option<Health>,
    /// The generation, which counts starts: `term.number`, such as `1.3`. Null before the first
    /// start.
    pub generation: Option<String>,
    /// The config hash of the template that this generation was started from.
    pub config_hash: Option<String>,
    /// The platform that runs it.
    pub driver: Option<String>,
    /// The name of its home, the server that runs it.
    pub home: String,
    /// The identifier of its home.
    pub home_id: String,
    /// Whether the server that sent the response can reach the home.
    pub home_reachable: bool,
    /// How the server that sent the response reaches the space's agent; null if it cannot.
    #[serde(default)]
    pub route: Option<Route>,
    /// Whether a restart would apply a newer version of the template.
    pub update_available: bool,
    /// The values that the space sets for the template's parameters. Secrets are shown as `sealed`.
    #[serde(default)]
    pub parameters: BTreeMap<String, String>,
    /// The newest changes of the space. Send them with an edit, so that it merges with later ones.
    #[serde(default)]
    pub heads: Vec<String>,
    /// Fields with concurrent values.
    pub conflicts: Vec<Conflict>,
    /// A description for users.
    #[serde(default)]
    pub description: String,
    /// A note that the space's users can edit.
    #[serde(default)]
    pub note: String,
    /// The names of the users it is shared with.
    #[serde(default)]
    pub shares: Vec<String>,
    /// The names of the users who may accept it as their own, because its owner offered it to them.
    #[serde(default)]
    pub offered_to: Vec<String>,
    /// A sentence for each share, offer and shared port that does not count while its maker may not grant it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub resting: Vec<String>,
    /// Alternative names, with the port that each one opens.
    #[serde(default)]
    pub alt_names: BTreeMap<String, u64>,
    /// Ports that are forwarded to other spaces.
    #[serde(default)]
    pub forwards: Vec<ports::Forward>,
    /// The identifiers of the spaces that must be running before it starts.
    #[serde(default)]
    pub depends_on: Vec<String>,
    /// The term, which rises each time the space is moved or recovered.
    #[serde(default)]
    pub term: u64,
    /// The name of its next home, while it is being moved.
    #[serde(default)]
    pub moving_to: Option<String>,
    /// Whether it starts with new, empty volumes on its new home, because the old ones cannot
    /// follow. False if it has no volumes.
    #[serde(default)]
    pub empty_volumes: bool,
    /// The copies that lost after the space was created on both sides of a partition, and those with
    /// newer work that a recovery has left behind, until a user dismisses them. Left out if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_copies: Vec<OtherCopy>,
    /// The paths whose files survive a stop, by its current template; `~` is the home directory, and `/` all.
    /// Present only if the request has `paths=true`, and not on platform `manual`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub persistent_paths: Option<Vec<String>>,
    /// The volumes that only its services use, which also survive a stop. Present only if the request has `paths=true`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub service_volumes: Vec<String>,
    /// The place of its files. Present only if the request has `files=true`, and any files survive a stop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<crate::SpaceFiles>,
    /// The offer to continue on another server. Present only if the request has `files=true`, and there is an offer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub continuation: Option<crate::Continuation>,
    /// Its files outside volumes. Left out unless they outlast a stop, or did so at its last start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub system: Option<crate::SpaceSystem>,
    /// Left out unless it is a copy that still lacks the files of its original.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copying: Option<crate::Copying>,
    /// The repository that it is a checkout of. Left out if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository: Option<SpaceRepository>,
    /// The set-up of its newest start. Left out if it has no repository, services or dotfiles.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub setup: Option<Setup>,
    /// When its schedule or its maximum uptime will stop it, if it is running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_stop: Option<crate::NextStop>,
    /// After how many seconds without use it stops.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idle_timeout: Option<u64>,
    /// When knot deletes it by itself. Left out if it does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<crate::Deadline>,
    /// The name of the confined token that has created it, or the identifier of a deleted one. Left out for other spaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confined_to: Option<String>,
    /// The name of that token if it was deleted; empty if the name is no longer known. Otherwise left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted_token: Option<String>,
    /// The last destinations that its template's `outgoing` has refused, each as `HOST:PORT`, the newest last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<String>,
    /// Why its home has refused the last restart or rebuild. Absent while another request is pending.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart_refusal: Option<crate::RestartRefusal>,
    /// Why a task of the space retries or waits, such as a start, a copy, a move or a restore. It has not failed yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub setback: Option<String>,
    /// The restore that undoes this one. Only the response to the restore of a path has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo: Option<crate::UndoRestore>,
    /// Sentences about files that this restore has kept. Only the response to the restore of a path has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<String>,
    /// When it was created.
    pub created: String,
}

impl Space {
    /// Returns the confined token that has created it, such as `token bot`, `deleted token bot` or `a deleted token`.
    pub fn token_in_words(&self) -> Option<String> {
        let token = self.confined_to.as_ref()?;
        Some(match self.deleted_token.as_deref() {
            None => format!("token {token}"),
            Some("") => "a deleted token".to_owned(),
            Some(name) => format!("deleted token {name}"),
        })
    }

    /// Returns whether the newest set-up [has failed](Setup::has_failed).
    pub fn has_failed_setup(&self) -> bool {
        self.setup.as_ref().is_some_and(Setup::has_failed)
    }

    /// Returns whether a rebuild would bring a changed `devcontainer.json`, or a newer version of an image.
    pub fn rebuild_available(&self) -> bool {
        self.repository.as_ref().is_some_and(|repository| repository.rebuild_available)
            || self.system.as_ref().is_some_and(|system| system.rebuild_available)
    }

    /// Returns a clause for each other server that has work which the space lacks, or may have. It is complete only if
    /// the request had `files=true`.
    pub fn missing_work(&self) -> Vec<String> {
        let name = &self.name;
        let known = self.other_copies.iter().filter(|copy| copy.backup.is_some()).map(|copy| {
            let fetch = format!("fetch it first with `{}`", copy.command(name));
            let (server, remedy) = (&copy.server, copy.refusal.as_ref().unwrap_or(&fetch));
            format!("the copy on {server} has work that is missing from {name}; {remedy}")
        });
        let awaited = self.files.as_ref().and_then(|files| files.awaited_work.clone());
        known.chain(awaited).collect()
    }

    /// Returns what a change of owner does to the backups, and how the new owner can get secrets or deleted files, as
    /// clauses for the present owner.
    pub fn transfer_warnings(&self) -> Vec<String> {
        let Self { name, home, .. } = self;
        let mut warnings = vec![format!(
            "once {name} is accepted, keepers delete its earlier backups, and a backup store withholds them \
             from the new owner; to keep that history, give away a copy from `knot space copy`"
        )];
        warnings.extend(self.missing_work().into_iter().map(|work| {
            format!("{work}; once {name} is accepted, only its former owner as a guest, or an admin, can fetch that work")
        }));
        if self.enterable {
            warnings.push(format!(
                "{name} is running, so it restarts once it is accepted, without your secrets"
            ));
        }
        if !self.home_reachable {
            warnings.push(format!(
                "{home} does not answer, so the new owner must wait for it, or ask an admin to recover {name}"
            ));
        }
        warnings
    }
}

/// A part of the `cause` of a space.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Notice {
    /// The topic: `rebuild` for the systems and volumes of a space that has been rebuilt, and otherwise `volume`.
    pub topic: NoticeTopic,
    /// The message, as `cause` has it.
    pub message: String,
}

/// The topic of a notice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum NoticeTopic {
    /// A reset system, or an unused, new or emptied volume, of a space that has been rebuilt.
    Rebuild,
    /// An unused, new or emptied volume of a space that was never rebuilt.
    Volume,
    /// A topic from a newer version of knot.
    #[default]
    #[serde(other)]
    Unknown,
}

/// How a server reaches the agent of a space.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Route {
    /// Whether the agent is connected to that server itself.
    pub direct: bool,
    /// If not: the names of the servers that can relay to the agent, in order of preference.
    pub via: Vec<String>,
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.direct {
            return f.write_str("directly");
        }
        write!(f, "through {}", self.via.join(", or "))
    }
}

/// The spaces that the caller may see.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Spaces {
    /// The spaces, sorted by name.
    pub spaces: Vec<Space>,
}

/// The resource usage of a space.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SpaceUsage {
    /// The current usage, as its agent last reported it; null if the space is not running.
    pub now: Option<UsageSample>,
    /// One sample per minute in which the space ran during the last day, oldest first.
    pub day: Vec<UsageSample>,
}

/// The resource usage of a space at one time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UsageSample {
    /// The time, by the home's clock.
    pub at: String,
    /// CPU usage, in thousandths of a CPU.
    pub millicpus: u64,
    /// Memory usage, in bytes.
    pub memory: u64,
    /// The size of the files in its home directory and volumes, in bytes; null if there are too
    /// many to count.
    pub disk: Option<u64>,
}

/// The generations of a space whose logs its home has kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Generations {
    /// The generations, newest first.
    pub generations: Vec<GenerationLogs>,
}

/// A generation of a space, and its logs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GenerationLogs {
    /// The generation, such as `1.3`.
    pub generation: String,
    /// Whether there is a provisioning log: what its home did to start it.
    pub provision: bool,
    /// Whether there is a container log: the output of its container.
    pub container: bool,
}

/// The result of a space's health check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Health {
    /// Whether the space is healthy.
    pub healthy: bool,
    /// Since when.
    pub since: String,
    /// The output or error of the last check.
    pub message: String,
}

impl Health {
    /// Returns the result for users, with the reason if the space is unhealthy.
    pub fn text(&self) -> String {
        match self.healthy {
            true => "healthy".to_owned(),
            false => format!("unhealthy: {}", self.message),
        }
    }
}

/// A space to create.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CreateSpace {
    /// The space's name. Required without a repository; by default that of the repository.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The name or identifier of its template. Required without a repository; by default the one that
    /// names the repository most closely.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub template: String,
    /// Whether to start it immediately.
    #[serde(default)]
    pub start: bool,
    /// The name or identifier of its home; chosen automatically by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    /// Values for the template's parameters.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub parameters: BTreeMap<String, String>,
    /// The repository to clone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository: Option<NewRepository>,
    /// After how many seconds it is deleted. By default the limit of its template and of a confined token, or never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::spelling::seconds")]
    pub ttl: Option<u64>,
    /// The IANA time zone of the client. It becomes that of a caller who has chosen none, unless one of the
    /// caller's spaces has a schedule. An unknown one is ignored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
}

/// The header that makes it safe to retry the creation of a space, through any server.
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// Changes to a space. Fields that are left out stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EditSpace {
    /// The new name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// A description for users.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// A note that the space's users can edit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// Alternative names, with the port that each one opens; null removes a name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alt_names: Option<BTreeMap<String, Option<u16>>>,
    /// The names or identifiers of all spaces that must be running before it starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub depends_on: Option<Vec<String>>,
    /// The corrected address of the repository. Only the owner may set it, after the clone has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository_url: Option<String>,
    /// The corrected ref, under the same conditions; empty for the default branch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository_ref: Option<String>,
    /// The state that the edit is based on.
    #[serde(flatten)]
    pub basis: EditBasis,
}

/// The user that a request refers to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ForUser {
    /// The user's name or identifier.
    pub user: String,
}

/// Parameter values of a space.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SetParameters {
    /// The values by name; null removes a value. Parameters that are left out stay as they are.
    pub parameters: BTreeMap<String, Option<String>>,
    /// The state that the edit is based on.
    #[serde(flatten)]
    pub basis: EditBasis,
}

/// The space of a `space-deleted` event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SpaceDeleted {
    /// The identifier of the deleted space.
    pub id: String,
}
