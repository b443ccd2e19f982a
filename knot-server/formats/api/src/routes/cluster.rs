//! The routes for servers, and for the cluster as a whole.

use super::{entry::routes, route::Need};
use crate::{Channel, Channels, Server, Servers};

routes! {
    "servers" {
        LIST_SERVERS = Get "/servers" => Servers { servers: Server } by ["name", "id"],
            for_confined();
        INVITE_SERVER = Post "/servers/tokens", action("invite-server", "invite a server");
        REMOVE_SERVER = Delete "/servers/{server}",
            action("remove-server", "remove server {server}");
        PREVIEW_RECOVERIES = Get "/servers/{server}/recover",
            describe(&[("server", "The lost server's name or id.")]);
        RECOVER_SPACES = Post "/servers/{server}/recover",
            action("recover-spaces", "recover the spaces of a lost server"),
            describe(&[("server", "The lost server's name or id.")]);
        PREVIEW_NODE_RECOVERY = Get "/nodes/{node}/recover";
        RECOVER_NODE = Post "/nodes/{node}/recover",
            action("recover-node", "recover the spaces of node {node}");
        GET_WRITE_POLICY = Get "/write-policy";
        SET_WRITE_POLICY = Put "/write-policy", action("set-write-policy", "set the write policy");
    }

    "cluster-backups" {
        GET_CLUSTER_BACKUPS = Get "/backups";
        CHANGE_BACKUPS = Patch "/backups/schedule",
            action("change-backups", "change the settings of backups");
        BACK_UP_CLUSTER = Post "/backups",
            action("back-up-cluster", "request a backup of the cluster");
        REQUEST_DRILL = Post "/backups/drills", action("request-drill", "request a drill");
    }

    "editor" {
        GET_EDITOR = Get "/editor";
        FETCH_EDITOR = Post "/editor", action("add-editor", "add a release of the editor");
        UPLOAD_EDITOR = Put "/editor", logged_as(FETCH_EDITOR.route);
        REMOVE_EDITOR = Delete "/editor", action("remove-editor", "remove the editor");
    }

    "notifications" {
        LIST_CHANNELS = Get "/channels" => Channels { channels: Channel } by ["name"];
        SET_CHANNEL = Put "/channels/{channel}", action("set-channel", "set channel {channel}");
        DELETE_CHANNEL = Delete "/channels/{channel}",
            action("delete-channel", "delete channel {channel}");
        TEST_CHANNEL = Post "/channels/{channel}/test",
            action("test-channel", "test channel {channel}"),
            needs(Need::Nothing);
        NOTIFY = Post "/banner", action("notify", "post a message to all users");
        CLEAR_BANNER = Delete "/banner", action("clear-banner", "clear the banner");
    }

    "activity" {
        LIST_ACTIVITY = Get "/activity";
    }

    "events" {
        FOLLOW_EVENTS = Get "/events", for_confined();
    }
}
