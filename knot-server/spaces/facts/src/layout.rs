//! Tells where a space has its volumes and its home directory, from the record of its last start. It needs no engine.

use std::collections::BTreeMap;

use knot_backups::volumes::lineage;
use knot_core::{
    id::Id,
    model::{Space, Template, Tree},
    replica::{Doc, Replica},
};
use knot_records::SpaceStatus;
use knot_templates::render;

use crate::{indexes::volumes_of, resolved_template::public_values};

/// The name of the volume that knot adds for the home directory of a development container's user.
pub const HOME_VOLUME: &str = "user-home";

/// The paths of a space.
#[derive(Debug)]
pub struct Places {
    /// The mount points of the volumes in use, apart from systems.
    pub mounts: BTreeMap<Tree, String>,
    /// The home directory, if it is known.
    pub home: Option<String>,
    /// The directory in which terminals open, if the agent has reported it.
    pub folder: Option<String>,
}

impl Places {
    /// Reads the paths of a space that has run with this template. `image_home` is the home directory of the image's user,
    /// if the caller has asked the engine.
    pub fn of(
        replica: &Replica,
        space: &Doc<Space>,
        template: &Template,
        image_home: Option<String>,
    ) -> Self {
        let values = public_values(replica, space, template);
        let fill = |text: &String| render::text("volumes", text, &values).ok();
        let SpaceStatus { workspace, user_home, .. } = last_start(replica, space);
        let workspace = *workspace.unwrap_or_default();
        let mut declared = workspace.volumes;
        let of_template = template.volumes.iter();
        declared.extend(of_template.filter_map(|(name, path)| Some((name.clone(), fill(path)?))));
        let home = match template.environment.get("HOME") {
            Some(home) => fill(home),
            None => image_home.or(user_home).or_else(|| declared.get(HOME_VOLUME).cloned()),
        };
        let mut mounts = BTreeMap::from_iter(
            declared.into_iter().map(|(name, path)| (Tree::Volume(name), path)),
        );
        for volume in volumes_of(replica, space.id()) {
            let tree = volume.tree(volume.id());
            if volume.is_attached(volume.id()) {
                mounts.insert(tree, volume.path.clone());
            } else if volume.dropped {
                mounts.remove(&tree);
            } else {
                mounts.entry(tree).or_insert_with(|| volume.image_path.clone());
            }
        }
        mounts.retain(|_, path| !path.is_empty());
        Self { mounts, home, folder: Some(workspace.reported.folder).filter(|one| !one.is_empty()) }
    }
}

/// Returns the newest record that has paths, also from before an undelete. A copy without one has that of its original.
fn last_start(replica: &Replica, space: &Doc<Space>) -> SpaceStatus {
    let has_paths = |one: &SpaceStatus| {
        let workspace = one.workspace.as_ref();
        one.user_home.is_some()
            || workspace
                .is_some_and(|one| !one.volumes.is_empty() || !one.reported.folder.is_empty())
    };
    let of_id = |id: Id<Space>| {
        let all = replica.all_records::<SpaceStatus>(id).into_iter().map(|(_, status)| status);
        all.filter(has_paths).max_by_key(|one| one.generation)
    };
    lineage::ids(replica, space.id()).chain(space.original).find_map(of_id).unwrap_or_default()
}
