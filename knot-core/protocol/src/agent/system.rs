//! The system of a container: its files outside volumes, if they outlast a stop.
//!
//! Such a container runs the agent's program with [`ENTER`]. That reads a [`Boot`] from a file, and then
//! becomes the agent or the service. So the container's own settings need no secret, and stay the same from one
//! start to the next.
//!
//! As a tree of [`files`](super::files), a system has only the entries that differ from its image, and the
//! directories above them. A directory that has lost entries has a file [`DELETED`].

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The argument with which a system starts.
pub const ENTER: &str = "--enter";
/// The argument with which the agent's program carries out the [`Job`] that follows, with a [`Layout`]. Both are
/// JSON, like the [`Report`] that it prints.
pub const JOB: &str = "--system-job";
/// In place of a [`Job`]: link a packed system into an upper directory. Both paths follow.
pub const LINK: &str = "link";
/// The argument with which the agent's program prints the size of the changes, in bytes.
pub const MEASURE: &str = "--measure-system";
/// The argument with which the agent's program runs one command in a service. It writes an [`Answer`](super::Answer) to
/// stdout, and then serves an [`Open::Exec`](super::Open::Exec) until stdin ends. In a system, it runs as root, and
/// [`ENTER`] follows.
#[doc(hidden)]
pub const SERVE_COMMAND: &str = "--serve-command";
/// File with a [`Boot`] as JSON. The start removes it.
pub const BOOT_PATH: &str = "/.knot-boot";
/// File that marks a system which is still equal to its image. The start removes it.
pub const NEW_PATH: &str = "/.knot-new";
/// File with an [`Origin`] as JSON.
pub const ORIGIN_PATH: &str = "/.knot/origin";
/// Mount point of the volume with the system as a tree, during a [`Job`].
pub const PACKED_PATH: &str = "/.knot-packed";
/// Mount point of the volume that keeps the changes of a system before its reset, during a [`Job`].
pub const ASIDE_PATH: &str = "/.knot-aside";
/// The path of a system for a helper that shares its processes.
pub const VISITED_ROOT: &str = "/proc/1/root";
/// Mount point of the root of a system, in a [`Job`] or in a helper of a system that does not run.
pub const MOUNTED_ROOT: &str = "/.knot-system";
/// Variable of such a helper with the system's mount points, as JSON.
pub const COVERED_VARIABLE: &str = "KNOT_COVERED";
/// Mount point of the root of a system's next container, during a [`Job`].
pub const NEXT_ROOT: &str = "/.knot-next";
/// The name of the file with the names that a directory has lost. Each ends in a zero byte.
pub const DELETED: &str = ".knot-deleted";
/// The first output of each start. Engines keep the output of earlier ones.
pub const START_LINE: &str = "knot-agent: the system starts\n";

/// The purpose of one start of a system.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Boot {
    /// Become a program.
    Run {
        /// The program and its arguments.
        command: Vec<String>,
        /// The user, as in the `USER` of an image.
        user: String,
        /// The working directory.
        directory: String,
        /// Variables in addition to those of the image. They are secret.
        environment: BTreeMap<String, String>,
    },
}

/// Work on a system in a container that runs nothing else. The system is at [`MOUNTED_ROOT`], or at [`PACKED_PATH`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Job {
    /// Write the system to [`PACKED_PATH`].
    Pack,
    /// Lay the system over the image at [`NEXT_ROOT`].
    Unpack,
    /// Write the system's changes to [`ASIDE_PATH`].
    SetAside,
    /// Write [`PACKED_PATH`] to [`ASIDE_PATH`].
    SetPackedAside,
    /// Give each empty volume the files at its mount point. The job's own container has the system's image.
    TakeOver,
    /// Only report the room.
    Measure,
}

/// The mounts of a system before and after a [`Job`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Layout {
    /// The mount points of its container. Files below them are not part of the system.
    pub before: Vec<String>,
    /// The mount points of its next container.
    pub after: Vec<String>,
    /// The names of the new volumes among those, by mount point. [`Job::TakeOver`] has them at [`volume_path`].
    pub volumes: BTreeMap<String, String>,
    /// Whether the next container has another image, and so needs all files.
    pub is_whole: bool,
    /// Whether to bring out the changes that release 0.2 has left below mounts.
    pub uncovers: bool,
}

/// Returns the mount point of one of [`Layout::volumes`] during a job.
#[must_use]
pub fn volume_path(name: &str) -> String {
    format!("/.knot-volume-{name}")
}

/// The result of a [`Job`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Report {
    /// The bytes that a second copy of the changes needs.
    pub needed: u64,
    /// The free bytes on the engine's disk.
    pub free: u64,
    /// The new path of the changes that a mount would hide, by mount point.
    pub displaced: BTreeMap<String, String>,
    /// The first entry that did not get all its metadata, with the cause.
    pub inexact: Option<String>,
}

/// The image below a system. In a tree, the space may have forged it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Origin {
    /// Identifies what the template asks for. It stays the same if a tag moves.
    pub key: String,
    /// Whether no other engine can get the image. The tree then has all files of the system.
    pub is_whole: bool,
    /// Whether the tree still has only the changes, because a reset has set them aside.
    pub is_partial: bool,
    /// The engine's id of the image.
    pub image: String,
    /// A hash of the image's layers, which is the same on all engines.
    pub layers: String,
    /// The digests under which registries have the image.
    pub digests: Vec<String>,
}
