//! The routes for volumes.

use super::{entry::routes, route::Need};
use crate::{Volume, Volumes};

routes! {
    "volumes" {
        LIST_VOLUMES = Get "/volumes"
            => Volumes { volumes: Volume } by ["space", "name", "id", "engine_id"];
        CREATE_VOLUME = Post "/volumes", action("create-volume", "create volume {volume}");
        CHANGE_VOLUME = Patch "/volumes/{volume}",
            action("change-volume", "change volume {volume}[ of space {space}]"),
            describe(&[("volume", "The volume's id or name, or `SPACE:NAME`.")]);
        DELETE_VOLUME = Delete "/volumes/{volume}",
            action("delete-volume", "delete volume {volume}[ of space {space}]");
        ATTACH_VOLUME = Post "/volumes/{volume}/attach",
            action("attach-volume", "attach volume {volume}[ to space {space}]");
        DETACH_VOLUME = Post "/volumes/{volume}/detach",
            action("detach-volume", "detach volume {volume}[ from space {space}]"),
            needs(Need::Removal);
    }
}
