//! The routes for spaces and their ports.

use super::{entry::routes, route::Need};
use crate::{
    Deleted, DeletedList, GenerationLogs, Generations, Offer, Offers, Service, Services, Space,
    SpaceBackup, SpaceBackups, Spaces,
    ports::{Port, Ports},
    terminals::{Terminal, TerminalList},
};

routes! {
    "spaces" {
        LIST_SPACES = Get "/spaces" => Spaces { spaces: Space } by ["name", "id"], for_confined();
        CREATE_SPACE = Post "/spaces",
            action("create-space", "create space {space} of {owner}"),
            for_confined();
        COPY_SPACE = Post "/spaces/{space}/copy",
            action("copy-space", "copy space[ {original} to] {space} of {owner}"),
            for_confined(),
            describe(&[("space", "The original's name or id.")]);
        GET_SPACE = Get "/spaces/{space}", for_confined();
        START_SPACE = Post "/spaces/{space}/start",
            action("start-space", "start space {space} of {owner}"),
            for_confined(),
            // Its owner may have to start it to delete files.
            needs(Need::Removal);
        RESTART_SPACE = Post "/spaces/{space}/restart",
            action("restart-space", "restart space {space} of {owner}"),
            for_confined();
        REBUILD_SPACE = Post "/spaces/{space}/rebuild",
            action("rebuild-space", "rebuild space {space} of {owner}"),
            for_confined();
        LIST_SERVICES = Get "/spaces/{space}/services" => Services { services: Service } by ["name"],
            for_confined();
        RESTART_SERVICE = Post "/spaces/{space}/services/{service}/restart",
            action("restart-service", "restart service {service} in space {space} of {owner}"),
            for_confined();
        STOP_SPACE = Post "/spaces/{space}/stop",
            action("stop-space", "stop space {space} of {owner}"),
            for_confined(),
            needs(Need::Removal);
        DELETE_SPACE = Delete "/spaces/{space}",
            action("delete-space", "delete space {space} of {owner}"),
            for_confined();
        LIST_BACKUPS = Get "/spaces/{space}/backups"
            => SpaceBackups { backups: SpaceBackup } by ["time", "id"];
        REQUEST_BACKUP = Post "/spaces/{space}/backups",
            action("request-backup", "request a backup of space {space} of {owner}");
        RESTORE_BACKUP = Post "/spaces/{space}/backups/{backup}/restore",
            action("restore-backup", "restore backup {backup} of space[ {original} as] {space} of {owner}");
        LIST_BACKUP_FILES = Get "/spaces/{space}/backups/{backup}/directory",
            action("open-backup", "open backup {backup} of space {space} of {owner}");
        DOWNLOAD_BACKUP_FILE = Get "/spaces/{space}/backups/{backup}/file",
            logged_as(LIST_BACKUP_FILES.route);
        LIST_VERSIONS = Get "/spaces/{space}/backups/{backup}/versions",
            logged_as(LIST_BACKUP_FILES.route);
        DOWNLOAD_BACKUP_ARCHIVE = Get "/spaces/{space}/backups/{backup}/archive",
            logged_as(LIST_BACKUP_FILES.route);
        DELETE_BACKUP = Delete "/spaces/{space}/backups/{backup}",
            action("delete-backup", "delete the earlier files {backup} of space {space} of {owner}"),
            describe(&[("backup", "The id of files that were set aside, or of newer work. For a deleted space, the engine id of an archived volume.")]);
        GET_LOGS = Get "/spaces/{space}/logs", for_confined();
        GET_SERVICE_LOGS = Get "/spaces/{space}/services/{service}/logs", for_confined();
        GET_AGENT_COMMAND = Get "/spaces/{space}/agent-command";
        GET_USAGE = Get "/spaces/{space}/usage", for_confined();
        LIST_GENERATIONS = Get "/spaces/{space}/generations"
            => Generations { generations: GenerationLogs } by ["generation"],
            for_confined();
        CHANGE_SPACE = Patch "/spaces/{space}",
            action("change-space", "change space {space} of {owner}");
        SHARE_SPACE = Post "/spaces/{space}/shares",
            action("share-space", "share space {space} of {owner}[ with {recipient}]");
        UNSHARE_SPACE = Post "/spaces/{space}/unshare",
            action("unshare-space", "unshare space {space} of {owner}[ from {recipient}]"),
            needs(Need::Removal);
        EXTEND_SPACE = Post "/spaces/{space}/extend",
            action("extend-space", "extend the time of space {space} of {owner}"),
            for_confined();
        TAKE_OVER_SPACE = Post "/spaces/{space}/take-over",
            action("take-over-space", "take over space {space} of {owner}");
        REVIEW_SPACE = Get "/spaces/{space}/review",
            action("review-space", "open the review of space {space} of {owner}");
        SET_PARAMETERS = Put "/spaces/{space}/parameters",
            action("set-parameters", "set the parameters of space {space} of {owner}");
        PREVIEW_RECOVERY = Get "/spaces/{space}/recover";
        RECOVER_SPACE = Post "/spaces/{space}/recover",
            action("recover-space", "recover space {space} of {owner}[ on server {server}]");
        MOVE_SPACE = Post "/spaces/{space}/move",
            action("move-space", "move space {space} of {owner}[ to server {server}]");
        RESOLVE_SPACE = Post "/spaces/{space}/resolve",
            action("resolve-space", "resolve a conflict of space {space} of {owner}");
        POSTPONE_STOP = Post "/spaces/{space}/postpone",
            action("postpone-stop", "postpone the stop of space {space} of {owner}");
        GET_WORK = Get "/spaces/{space}/work", for_confined();
        RUN_COMMAND = Get "/spaces/{space}/exec",
            action("run-command", "run a command in space {space} of {owner}"),
            for_confined();
        RUN_SERVICE_COMMAND = Get "/spaces/{space}/services/{service}/exec",
            action(
                "run-service-command",
                "run a command in service {service} of space {space} of {owner}"
            ),
            for_confined();
        OPEN_FILES = Get "/spaces/{space}/files",
            action("open-files", "open the files of space {space} of {owner}"),
            for_confined();
        LASTING_COMMAND = Get "/spaces/{space}/lasting/exec",
            logged_as(RUN_COMMAND.route),
            for_confined();
        LASTING_FILES = Get "/spaces/{space}/lasting/files", logged_as(OPEN_FILES.route);
        LASTING_CHANNEL = Get "/spaces/{space}/lasting/ssh",
            action("open-ssh-channel", "open an SSH channel to space {space} of {owner}");
        LIST_OFFERS = Get "/me/offers" => Offers { offers: Offer } by ["name", "space"];
        OFFER_SPACE = Post "/spaces/{space}/transfer",
            action("offer-space", "offer space {space} of {owner}[ to {recipient}]");
        WITHDRAW_SPACE = Delete "/spaces/{space}/transfer/{user}",
            action("withdraw-space", "withdraw the offer of space {space} to {user}");
        ACCEPT_SPACE = Post "/spaces/{space}/accept",
            action("accept-space", "accept space {space} of {owner}"),
            describe(&[("space", "The space's name or id, as in the offer.")]);
        DECLINE_SPACE = Post "/spaces/{space}/decline",
            action("decline-space", "decline space {space} of {owner}"),
            describe(&[("space", "The space's name or id, as in the offer.")]);
        LIST_TERMINALS = Get "/spaces/{space}/terminals"
            => TerminalList { terminals: Terminal } by ["since", "id"],
            for_confined();
        RENAME_TERMINAL = Patch "/spaces/{space}/terminals/{terminal}",
            action("rename-terminal", "rename terminal {terminal} in space {space} of {owner}"),
            needs(Need::Nothing);
        END_TERMINAL = Delete "/spaces/{space}/terminals/{terminal}",
            action("end-terminal", "end terminal {terminal} in space {space} of {owner}"),
            for_confined(),
            needs(Need::Nothing);
        OPEN_TERMINAL = Get "/spaces/{space}/terminals/{terminal}",
            action("open-terminal", "open terminal {terminal} in space {space} of {owner}"),
            for_confined(),
            describe(&[("terminal", "A random UUID, chosen by the client that creates the terminal.")]);
        LIST_DELETED = Get "/deleted" => DeletedList { deleted: Deleted } by ["deleted", "id"];
        UNDELETE_SPACE = Post "/spaces/{space}/undelete",
            action("undelete-space", "undelete space {space} of {owner}"),
            describe(&[("space", "The name or id of the deleted space.")]);
        DISCARD_FILES = Post "/spaces/{space}/discard",
            action("discard-files", "discard the files of the deleted space {space} of {owner}"),
            needs(Need::Removal),
            describe(&[("space", "The name or id of the deleted space.")]);
    }

    "ports" {
        LIST_PORTS = Get "/spaces/{space}/ports" => Ports { ports: Port } by ["number", "name"],
            for_confined();
        SHARE_PORT = Put "/spaces/{space}/ports/{port}",
            action("share-port", "share port {port} of space {space} of {owner}");
        UNSHARE_PORT = Delete "/spaces/{space}/ports/{port}",
            action("unshare-port", "unshare port {port} of space {space} of {owner}");
        ADD_PORT_USER = Put "/spaces/{space}/ports/{port}/users/{user}",
            action("add-port-user", "share port {port} of space {space} of {owner} with {user}");
        REMOVE_PORT_USER = Delete "/spaces/{space}/ports/{port}/users/{user}",
            action("remove-port-user", "remove {user} from port {port} of space {space} of {owner}");
        SET_FORWARD = Put "/spaces/{space}/forwards/{port}",
            action("set-forward", "set the forward on port {port} of space {space} of {owner}[ to space {target}]"),
            describe(&[("port", "The local port, on the space's loopback address.")]);
        REMOVE_FORWARD = Delete "/spaces/{space}/forwards/{port}",
            action("remove-forward", "remove the forward on port {port} of space {space} of {owner}"),
            describe(&[("port", "The local port.")]);
        CONNECT_TO_PORT = Get "/spaces/{space}/connect",
            action("connect-to-port", "connect to space {space} of {owner}[ on port {port}]"),
            for_confined();
        LASTING_CONNECTION = Get "/spaces/{space}/lasting/connect",
            logged_as(CONNECT_TO_PORT.route),
            for_confined();
        EXCHANGE_DATAGRAMS = Get "/spaces/{space}/datagrams",
            logged_as(CONNECT_TO_PORT.route),
            for_confined();
    }
}
