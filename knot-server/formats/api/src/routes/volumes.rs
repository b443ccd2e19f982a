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
        DISCARD_VOLUME = Post "/volumes/{volume}/discard",
            action("discard-volume", "discard volume {volume}[ of space {space}]"),
            needs(Need::Removal),
            describe(&[("volume", "The volume's id, or `SPACE:NAME`.")]);
        ATTACH_VOLUME = Post "/volumes/{volume}/attach",
            action("attach-volume", "attach volume {volume}[ to space {space}]");
        DETACH_VOLUME = Post "/volumes/{volume}/detach",
            action("detach-volume", "detach volume {volume}[ from space {space}]"),
            needs(Need::Removal);
        REATTACH_VOLUME = Post "/volumes/{volume}/reattach",
            action("reattach-volume", "reattach volume {volume}[ of space {space}]"),
            describe(&[("volume", "The volume's id, `SPACE:NAME`, or the archived volume's name on its engine.")]);
        REATTACH_VOLUME_TO = Post "/volumes/{volume}/reattach-to",
            action("reattach-unused-volume", "reattach unused volume {volume}[ of space {space}]"),
            describe(&[("volume", "The unused volume's id, or `SPACE:NAME`.")]);
    }
}
