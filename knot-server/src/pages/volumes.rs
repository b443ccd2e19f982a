//! The page of volumes, and their rows.

use askama::Template;

use super::{
    Chrome,
    listing::{Listed, Listing},
    status::Status,
};
use knot_api::{Orphan, size};

/// `/volumes`: the volumes that the user may see, and a form for a new one.
#[derive(Template)]
#[template(path = "volumes.html")]
pub struct VolumesPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The volumes, sorted by space and name.
    pub volumes: Vec<VolumeRow>,
    /// The search, the filters and the page.
    pub listing: Listing,
    /// Volumes on engines that belong to no document; for admins only.
    pub orphans: Vec<Orphan>,
    /// The engines on which the user can create volumes.
    pub places: Vec<VolumeLocation>,
}

impl Listed for knot_api::Volume {
    const FILTERS: &[&str] = &["status", "owner", "server"];

    fn texts(&self) -> Vec<&str> {
        vec![&self.name, &self.space, &self.path, &self.platform]
    }

    fn values(&self, filter: &str) -> Vec<&str> {
        match filter {
            "owner" => vec![&self.owner],
            "server" => vec![&self.server],
            _ if self.space.is_empty() => {
                vec![Status::of_volume(&self.state).label, "Not attached"]
            }
            _ => vec![Status::of_volume(&self.state).label],
        }
    }
}

/// An engine on which a volume can be created.
#[derive(Clone, Debug)]
pub struct VolumeLocation {
    /// The server's id.
    pub server_id: String,
    /// The server's name.
    pub server: String,
    /// The platform.
    pub platform: String,
}

impl VolumeLocation {
    /// Returns the value that the form sends for this engine, as JSON.
    fn body(&self) -> String {
        serde_json::json!({"server": self.server_id, "platform": self.platform}).to_string()
    }
}

/// A volume, or an archived volume.
#[derive(Clone, Debug, Default)]
pub struct VolumeRow {
    /// The volume's id.
    pub id: String,
    /// The volume's name.
    pub name: String,
    /// Name of the space; empty if there is none.
    pub space: String,
    /// Id of the space; empty if there is none.
    pub space_id: String,
    /// Name of the owner.
    pub owner: String,
    /// Mount path inside the space.
    pub path: String,
    /// The platform.
    pub platform: String,
    /// State of the volume.
    pub state: String,
    /// Name of the volume on the engine.
    pub engine_id: String,
    /// Name of the server whose engine has the volume.
    pub server: String,
    /// Size in bytes, if known.
    pub size: Option<u64>,
    /// Whether the volume is kept when its space is deleted.
    pub keep: bool,
    /// Why the volume is not usable.
    pub cause: Option<String>,
    /// Actions that the user may take; `None` if the user may only see the volume.
    pub may: Option<VolumeActions>,
}

/// Actions that are possible on a volume now.
#[derive(Clone, Debug, Default)]
pub struct VolumeActions {
    /// Whether the platform can limit the volume's size.
    pub resize: bool,
    /// Whether the archived volume can replace the space's current one.
    pub reattach: bool,
    /// Whether the volume can be detached from its space.
    pub detach: bool,
    /// Whether the volume can be deleted.
    pub delete: bool,
    /// The spaces that the volume can be attached to, as id and name.
    pub attach: Vec<(String, String)>,
}

impl VolumeRow {
    /// Returns a unique name for the row. Archived volumes share the id of the current one.
    pub(super) fn key(&self) -> String {
        match self.is_archived() {
            true => format!("{}-{}", self.server, self.engine_id),
            false => self.id.clone(),
        }
    }

    pub(super) fn status(&self) -> Status {
        Status::of_volume(&self.state)
    }

    pub(crate) fn is_archived(&self) -> bool {
        self.state == "archived"
    }

    /// Returns the size for users, such as `1.5 GiB`.
    pub(super) fn size_label(&self) -> Option<String> {
        self.size.map(size)
    }

    /// Returns the size in GiB, for the form.
    #[expect(
        clippy::cast_precision_loss,
        reason = "the error is smaller than the step of the form"
    )]
    pub(super) fn gib(&self) -> String {
        self.size.map(|size| (size as f64 / f64::from(1 << 30)).to_string()).unwrap_or_default()
    }
}
