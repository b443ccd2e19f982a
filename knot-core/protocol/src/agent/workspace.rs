//! The workspace of a space: its checkout, its owner's settings for git, and the set-up that the
//! repository describes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// File with the agent's variables, as a JSON object. It replaces the environment in a container that
/// will be saved as an image. The agent removes it.
pub const SETTINGS_PATH: &str = "/.knot-settings";
/// File with [`ServicePorts`], which the home writes once the services have started, and after the restart of one.
/// Engines keep `/dev` in memory, so no saved image has it. Only root can write there.
pub const ANNOUNCEMENT_PATH: &str = "/dev/.knot-services";
/// Replaces [`ANNOUNCEMENT_PATH`] in a container of an older release, or with the `/dev` of its host. The agent removes it.
pub const SERVICES_PATH: &str = "/.knot-services";
/// The directory with the volumes that a space has, but that nothing mounts elsewhere in it.
pub const OTHER_VOLUMES: &str = "/.volumes";
/// Where the links of read-only binds find the checkout.
pub const READ_ONLY_CHECKOUT: &str = "/.knot-checkout-ro";
/// The directory in which Docker inside a space keeps its volumes. Unlike its parent, it is backed up.
pub const DOCKER_VOLUMES: &str = "/var/lib/docker/volumes";
/// The argument with which the agent's program changes `/etc/hosts`. An address and its names follow.
pub const SET_HOSTS: &str = "--set-hosts";
/// The variable of a service in which the agent's program must be the name server.
#[doc(hidden)]
pub const NAME_SERVER_VARIABLE: &str = "KNOT_NAME_SERVER";
/// The file in which programs find their name servers.
#[doc(hidden)]
pub const RESOLV_CONF: &str = "/etc/resolv.conf";
/// Its first lines, if that program is the name server.
#[doc(hidden)]
pub const OWN_NAME_SERVER: &str = "# knot answers for the services.\nnameserver 127.0.0.11\n";
/// File that the home fills once the services that the container depends on are ready. The agent removes it.
pub const DEPENDENCIES_PATH: &str = "/.knot-dependencies";
/// The argument with which the agent's program begins each run of a service with a supervisor or its own address. A host
/// name of the service follows, which is empty without such an address, and then the command.
pub const BEGIN_SERVICE: &str = "--begin-service";
/// The exit status of that program if it cannot run the command.
pub const CANNOT_RUN: u8 = 127;
/// File that the home creates in the container of such a service before its second run.
pub const RESTARTED_PATH: &str = "/.knot-restarted";
/// The argument with which the agent's program runs a service. A [`Restart`] as JSON and the command follow.
pub const SUPERVISE: &str = "--supervise";
/// The line that this program logs while its service keeps ending.
pub const KEEPS_ENDING_LINE: &str = "knot-agent: the service keeps ending, and starts again\n";
/// The line that revokes a [`KEEPS_ENDING_LINE`].
pub const RECOVERED_LINE: &str = "knot-agent: the service has recovered\n";
/// The start of the line that precedes each restart of a service. The exit status follows.
pub const EXITED_PREFIX: &str = "knot-agent: the service exited with status ";
/// The argument with which the agent's program brings new files of an image into a volume that hides them. The
/// directory in the image and the volume's mount point follow.
pub const UPDATE_VOLUME: &str = "--update-volume";
/// The beginning of each line in which that program names a file that both the user and the image have changed.
pub const BOTH_CHANGED: &str = "you have changed ";
/// The end of the name under which a volume gets the image's version of such a file.
pub const FROM_IMAGE: &str = ".from-image";
/// Maximum number of steps in a report.
pub const MAX_STEPS: usize = 48;
/// Maximum number of problems in a report.
pub const MAX_PROBLEMS: usize = 8;
/// Maximum number of undeclared ports whose services a home remembers. The lowest numbers stay, because Linux gives
/// high ones to programs that ask for any port.
pub const MAX_PORT_OWNERS: usize = 64;

/// The TCP ports that the image of each service declares, by the name of the service.
pub type ServicePorts = BTreeMap<String, Vec<u16>>;

/// What the agent prepares before the startup script.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Workspace {
    /// The repository of the space, if it has one.
    pub checkout: Option<Checkout>,
    /// The owner's settings for git.
    pub git: GitSettings,
    /// The address of the owner's dotfiles.
    pub dotfiles: Option<String>,
    /// The set-up of a development container. The agent then runs as root.
    pub container: Option<DevContainer>,
    /// Whether to wait for [`ANNOUNCEMENT_PATH`] before the first command.
    pub has_services: bool,
    /// Problems that the home has met, for users who open a terminal.
    pub notices: Vec<String>,
    /// Other sentences for these users.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<String>,
}

/// A repository, and the directory to clone it into.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Checkout {
    /// The address that git gets.
    pub url: String,
    /// A branch, a tag, a full ref or a commit; the default branch if not set.
    pub reference: Option<String>,
    /// The directory. A relative path is below the home directory.
    pub path: String,
    /// Whether to clone if the directory is empty.
    pub may_clone: bool,
}

/// The settings for git that a space gets from its owner and its template. None is secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GitSettings {
    /// The author's name; empty for none.
    pub name: String,
    /// The author's mail address; empty for none.
    pub email: String,
    /// Pinned SSH host keys, as lines of a file `known_hosts`.
    pub known_hosts: String,
    /// Whether git and `ssh` ask the servers for credentials. Otherwise, the space gets only the author.
    pub has_credentials: bool,
    /// The addresses of the repositories that git reaches through the git gate.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gated: Vec<String>,
}

/// The part of a `devcontainer.json` that the agent carries out. All variables are filled in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DevContainer {
    /// The user of terminals and commands: a name or a number, and optionally a colon and a group.
    pub remote_user: String,
    /// The user of entrypoints and of the image's command.
    pub container_user: String,
    /// The directory of terminals and commands; the checkout if it is empty.
    pub folder: String,
    /// The mount points of the volumes that must belong to `remote_user`.
    pub owned: Vec<String>,
    /// The flags of the shell whose environment commands get, such as `-lic`.
    pub probe: Option<String>,
    /// Variables to set after that, or to remove.
    pub remote_environment: BTreeMap<String, Option<String>>,
    /// Paths in the checkout, by the paths at which they must also appear.
    pub binds: BTreeMap<String, String>,
    /// Those of the latter whose links lead to [`READ_ONLY_CHECKOUT`].
    pub read_only_binds: BTreeSet<String>,
    /// The socket of the space's own engine must appear at these paths too.
    pub engine_sockets: Vec<String>,
    /// Shell commands that run at each start, before all hooks.
    pub entrypoints: Vec<String>,
    /// The image's own entrypoint and command; empty unless they must run.
    pub command: Vec<String>,
    /// The working directory of `command`.
    pub directory: String,
    /// When `command` starts again.
    pub restart: Restart,
    /// Whether `command` and the hooks wait for [`DEPENDENCIES_PATH`].
    pub has_dependencies: bool,
    /// The mount points of the new volumes that the engine has filled from the image.
    pub filled: Vec<String>,
    /// The lifecycle commands, in their order.
    pub hooks: Vec<Hook>,
    /// The stage after which the space counts as running.
    pub wait_for: Stage,
    /// Whether the creation commands have yet to succeed.
    pub is_new: bool,
    /// The settings for editors, as JSON.
    pub customizations: String,
    /// The ids of extensions for VS Code.
    pub extensions: Vec<String>,
    /// The [`digest`] of each file that the set-up came from, by its path in the checkout; `None` for a
    /// missing file.
    pub watched: BTreeMap<String, Option<String>>,
}

/// When a program that has ended starts again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Restart {
    /// Never.
    #[default]
    Never,
    /// After a failure, and at most this many times if there is a number.
    OnFailure(Option<u32>),
    /// After each end.
    Always,
}

/// A point in the life of a development container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Stage {
    /// Before all commands.
    Initialize,
    /// `onCreateCommand`.
    OnCreate,
    /// `updateContentCommand`.
    #[default]
    UpdateContent,
    /// `postCreateCommand`, the last creation command.
    PostCreate,
    /// `postStartCommand`.
    PostStart,
    /// `postAttachCommand`.
    PostAttach,
}

/// One lifecycle command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hook {
    /// When it runs.
    pub stage: Stage,
    /// The name of its step.
    pub name: String,
    /// The programs with their arguments. They run in parallel.
    pub programs: Vec<Vec<String>>,
}

/// The state of a workspace as its agent sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkspaceReport {
    /// The absolute directory in which terminals open.
    pub folder: String,
    /// The user of terminals.
    pub user: String,
    /// The state of the checkout; `None` until it is complete.
    pub head: Option<Head>,
    /// The agent's steps so far.
    pub steps: Vec<Step>,
    /// What has failed, each with its cause and remedy.
    pub problems: Vec<String>,
    /// Whether the creation commands have succeeded in this instance.
    pub created: bool,
    /// Whether a watched file has changed.
    pub changed: bool,
    /// Whether steps remain whose end can be awaited. Agents up to 0.2 never say so.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unfinished: bool,
    /// The service to which the agent has given each undeclared port.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub port_owners: BTreeMap<u16, String>,
}

/// What a checkout is at.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The branch; `None` if the head is detached.
    pub branch: Option<String>,
    /// The commit; `None` before the first one.
    pub commit: Option<String>,
}

/// One step of a start. Each line that it logs begins with its [`Step::prefix`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The name, such as `clone` or `postCreateCommand`.
    pub name: String,
    /// Its duration in milliseconds; `None` while it runs.
    pub millis: Option<u64>,
    /// Whether it has failed.
    pub failed: bool,
}

impl Step {
    /// Returns the text before each line that the step with this name logs.
    pub fn prefix(name: &str) -> String {
        format!("[{name}] ")
    }
}

impl WorkspaceReport {
    /// Truncates all parts. The agent that sent them may be hostile.
    pub(super) fn bound(&mut self) {
        self.steps.truncate(MAX_STEPS);
        self.problems.truncate(MAX_PROBLEMS);
        let owners = self.port_owners.iter().take(MAX_PORT_OWNERS);
        self.port_owners = owners.map(|(port, name)| (*port, line(name, MAX_NAME_LEN))).collect();
        let head = self.head.iter_mut().flat_map(|head| [&mut head.branch, &mut head.commit]);
        let names = self.steps.iter_mut().map(|step| &mut step.name);
        for text in
            [&mut self.folder, &mut self.user].into_iter().chain(head.flatten()).chain(names)
        {
            *text = line(text, MAX_NAME_LEN);
        }
        self.problems.iter_mut().for_each(|problem| *problem = line(problem, MAX_PROBLEM_LEN));
    }
}

/// Maximum length of a name or a path in a report, in characters.
const MAX_NAME_LEN: usize = 250;
/// Maximum length of a problem, in characters.
pub const MAX_PROBLEM_LEN: usize = 1_000;

/// Returns the beginning of a text, as one line without control characters.
pub fn line(text: &str, max_len: usize) -> String {
    let spaced = text.chars().map(|c| if c.is_whitespace() { ' ' } else { c });
    spaced.filter(|c| !c.is_control()).take(max_len).collect()
}

/// Returns a short hash of a file's content.
pub fn digest(content: &[u8]) -> String {
    use sha2::{Digest as _, Sha256};
    hex::encode(Sha256::digest(content).split_at(8).0)
}

/// Splits the output of a step into lines for a log. Of a progress bar, it keeps the last state.
#[derive(Debug, Default)]
pub struct Lines {
    partial: Vec<u8>,
    after_return: bool,
}

impl Lines {
    /// Maximum length of a line, in bytes. A longer one is split.
    const MAX_LEN: usize = 4 << 10;

    /// Returns the lines that `output` completes, without their line ends.
    pub fn push(&mut self, output: &[u8]) -> Vec<String> {
        let mut lines = Vec::new();
        for &byte in output {
            let is_overwritten = std::mem::replace(&mut self.after_return, byte == b'\r');
            match byte {
                b'\r' => {}
                b'\n' => lines.push(self.finish().unwrap_or_default()),
                _ => {
                    if is_overwritten {
                        self.partial.clear();
                    } else if self.partial.len() >= Self::MAX_LEN {
                        lines.extend(self.finish());
                    }
                    self.partial.push(byte);
                }
            }
        }
        lines
    }

    /// Returns the last line, if it has no line end.
    pub fn finish(&mut self) -> Option<String> {
        let line = std::mem::take(&mut self.partial);
        (!line.is_empty()).then(|| String::from_utf8_lossy(&line).into_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_do_not_depend_on_how_the_output_is_cut() {
        let output = b"one\r\n10%\r50%\r100%\n\nlast";
        for size in 1..output.len() {
            let mut lines = Lines::default();
            let mut all: Vec<_> = output.chunks(size).flat_map(|part| lines.push(part)).collect();
            all.extend(lines.finish());
            assert_eq!(all, ["one", "100%", "", "last"]);
        }
    }

    #[test]
    fn a_hostile_report_is_bounded() {
        let step = Step { name: "\x1b[2J\n".repeat(1_000), ..Step::default() };
        let mut report = WorkspaceReport { steps: vec![step; 1_000], ..Default::default() };
        report.port_owners.extend((1..1_000).map(|port| (port, "web".to_owned())));
        report.bound();
        assert_eq!(report.port_owners.len(), MAX_PORT_OWNERS);
        assert_eq!(report.steps.len(), MAX_STEPS);
        assert_eq!(report.steps[0].name, "[2J ".repeat(100)[..MAX_NAME_LEN]);
    }
}
