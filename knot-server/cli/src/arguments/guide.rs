//! The groups, examples and synonyms in the help of `knot`.

use crate::help::{Help, Overview};

/// The subcommands of `knot space` that also work at the top.
pub(super) const EVERYDAY: &[&str] =
    &["ls", "create", "open", "ssh", "start", "stop", "exec", "logs"];

/// The help of `knot`.
pub const HELP: Help = Help { overviews: &[TOP, SPACE], examples: EXAMPLES, synonyms: SYNONYMS };

const TOP: Overview = Overview {
    path: "knot",
    complete: "all commands, options, variables and exit codes",
    everyday: EVERYDAY,
    groups: &[
        ("Spaces", &["space", "template", "port", "port-forward", "ssh-config", "mcp"]),
        ("Files", &["cp", "rm", "backup", "volume", "undelete"]),
        ("Sign-in", &["login", "logout", "whoami", "password", "session", "token", "key"]),
        ("Account", &["secret", "git", "time-zone", "limits"]),
        ("Users", &["user", "group", "role", "provider", "authority", "activity"]),
        (
            "Cluster",
            &["variable", "editor", "host-policy", "server", "keepers", "channel", "notify"],
        ),
    ],
};

const SPACE: Overview = Overview {
    path: "knot space",
    complete: "all commands and options",
    everyday: EVERYDAY,
    groups: &[
        ("Inspect", &["show", "usage", "generations", "terminals", "services"]),
        ("Enter", &["terminal", "forward", "agent-command"]),
        ("Change", &["edit", "parameters", "restart", "rebuild", "copy", "delete", "discard"]),
        ("More time", &["postpone", "extend"]),
        ("Share", &["share", "unshare", "consent", "give", "offers", "accept", "decline"]),
        ("Servers", &["move", "continue", "recover"]),
        ("Review", &["review", "fetch", "take-over"]),
    ],
};

const EXAMPLES: &[(&str, &[&str])] = &[
    ("knot space ls", &["knot ls", "knot ls --json    # for scripts"]),
    (
        "knot space create",
        &[
            "knot create https://git.example/team/shop.git           # the space shop",
            "knot create git@git.example:team/shop.git --ref fix     # a branch, over SSH",
            "knot create review --repo https://git.example/team/shop # with another name",
            "knot create scratch --template rust --start --ttl 2h    # without a repository",
        ],
    ),
    ("knot space open", &["knot open shop"]),
    (
        "knot space ssh",
        &[
            "knot ssh shop                           # a shell",
            "knot ssh shop git status                # one command",
            "knot ssh shop -A -L 5432:localhost:5432 # with options of ssh",
        ],
    ),
    (
        "knot space start",
        &["knot start shop", "knot start shop --wait=setup    # until postCreateCommand has ended"],
    ),
    ("knot space stop", &["knot stop shop", "knot stop shop blog --wait=false"]),
    (
        "knot space exec",
        &[
            "knot exec shop -- make test",
            "knot exec shop -e CI=true -w /tmp -- sh -c 'env | sort'",
            "knot exec shop -t -- htop    # on your terminal",
        ],
    ),
    (
        "knot space logs",
        &[
            "knot logs shop --follow",
            "knot logs shop --service worker",
            "knot logs shop --provision    # why a start has failed",
            "knot logs shop --previous     # the start before this one",
        ],
    ),
    ("knot space terminal", &["knot space terminal shop", "knot space terminal shop --join build"]),
    (
        "knot space edit",
        &["knot space edit shop --name store", "knot space edit shop --depends-on db"],
    ),
    ("knot space share", &["knot space share shop anna"]),
    ("knot space copy", &["knot space copy shop experiment --ttl 2h"]),
    ("knot login", &["knot login https://knot.example", "knot login knot.example --browser"]),
    ("knot cp", &["knot cp notes.txt shop:", "knot cp -r shop:/var/log/app logs"]),
    ("knot port share", &["knot port share shop 8080 --with signed-in"]),
    (
        "knot port-forward",
        &[
            "knot port-forward shop 8080",
            "knot port-forward shop 15432:5432",
            "knot port-forward shop db:5432",
        ],
    ),
    (
        "knot backup get",
        &[
            "knot backup ls shop                                  # find the backup's id",
            "knot backup get shop home/notes.txt --backup 3f9a12c4",
        ],
    ),
    (
        "knot backup restore",
        &["knot backup restore shop --backup 3f9a12c4 --new yesterday    # shop stays as it is"],
    ),
];

const SYNONYMS: &[(&str, &str)] = &[
    ("knot rename", "knot space edit NAME --name NEW"),
    ("knot space rename", "knot space edit NAME --name NEW"),
    ("knot shell", "knot ssh"),
    ("knot space shell", "knot ssh"),
    ("knot run", "knot exec"),
    ("knot space run", "knot exec"),
    ("knot new", "knot create"),
    ("knot space new", "knot create"),
    ("knot clone", "knot create"),
    ("knot user add", "knot user create"),
    ("knot ps", "knot ls"),
    ("knot status", "knot ls"),
    ("knot space status", "knot space show"),
    ("knot delete", "knot space delete"),
    ("knot remove", "knot space delete"),
    ("knot space remove", "knot space delete"),
    ("knot show", "knot space show"),
    ("knot space restore", "knot backup restore"),
];
