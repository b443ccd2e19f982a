//! The shapes of Compose's settings. For those that knot leaves out, only the outermost one is here.

use super::{
    shape::Shape::{
        self, Any, Boolean, Either, Fields, Flag, List, Map, Named, Null, Number, Parsed, Set,
        Text, Value, Word,
    },
    values,
};

/// A document, apart from the definitions of its services.
pub(super) const DOCUMENT: Shape = Fields(&[
    ("version name", Text),
    ("include", Either(&[List(&INCLUDE), Null])),
    ("services", Named(&Any)),
    ("volumes", Named(&Either(&[VOLUME, Null]))),
    ("networks", Map(&Either(&[NETWORK, Null]))),
    ("secrets", Named(&SECRET)),
    ("configs", Named(&CONFIG)),
    ("models", MAP),
]);

pub(super) const SERVICE: Shape = Fields(&[
    ("image user working_dir hostname domainname network_mode restart stop_signal platform", Text),
    ("cgroup_parent cpuset ipc isolation mac_address runtime userns_mode uts", Text),
    ("pull_refresh_after", Text),
    ("attach init oom_kill_disable privileged read_only stdin_open tty", Flag),
    ("use_api_socket", Boolean),
    ("scale cpu_count cpu_quota cpu_period cpu_shares oom_score_adj pids_limit", INTEGER),
    ("cpus cpu_percent", Value(values::number)),
    ("mem_limit mem_reservation mem_swappiness memswap_limit shm_size", Value(values::size)),
    ("cpu_rt_period cpu_rt_runtime", SCALAR),
    ("command entrypoint", Either(&[Parsed(values::command), TEXTS, Null])),
    ("environment labels annotations sysctls", PAIRS),
    ("cap_add cap_drop dns_opt links profiles", TEXTS),
    ("security_opt external_links volumes_from device_cgroup_rules", Set(&Text)),
    ("dns dns_search tmpfs label_file", TEXT_OR_TEXTS),
    ("expose", List(&SCALAR)),
    ("group_add", Set(&SCALAR)),
    ("ports", List(&PORT)),
    ("volumes", List(&MOUNT)),
    ("secrets configs", List(&REFERENCE)),
    ("devices", List(&Either(&[Text, Fields(&[("source! target permissions", Text)])]))),
    ("env_file", Either(&[Text, List(&ENV_FILE)])),
    ("extra_hosts", Either(&[List(&Parsed(values::host)), Map(&TEXT_OR_TEXTS)])),
    ("depends_on", Either(&[Set(&Text), Named(&DEPENDENCY)])),
    ("networks", Either(&[Set(&Text), Named(&Either(&[ATTACHMENT, Null]))])),
    ("build", Either(&[Text, BUILD])),
    ("extends", Either(&[Text, Fields(&[("service! file", Text)])])),
    ("healthcheck", HEALTH_CHECK),
    ("deploy", Either(&[DEPLOY, Null])),
    ("logging", Fields(&[("driver", Text), ("options", MAP)])),
    ("container_name", Parsed(values::container_name)),
    ("pull_policy", Parsed(values::pull_policy)),
    ("stop_grace_period", DURATION),
    ("cgroup", Word("host private")),
    ("pid", Either(&[Text, Null])),
    ("gpus", Either(&[Word("all"), List(&MAP)])),
    ("develop", Either(&[MAP, Null])),
    ("models", Either(&[TEXTS, MAP])),
    ("blkio_config credential_spec provider storage_opt ulimits", MAP),
    ("pre_start post_start pre_stop", List(&MAP)),
]);

const MAP: Shape = Map(&Any);
const SCALAR: Shape = Either(&[Text, Number]);
const INTEGER: Shape = Value(values::integer);
const DURATION: Shape = Parsed(values::duration);
const TEXTS: Shape = List(&Text);
const TEXT_OR_TEXTS: Shape = Either(&[Text, TEXTS]);
/// A map, or a list of `NAME=value`.
const PAIRS: Shape = Either(&[Map(&Either(&[Text, Number, Boolean, Null])), TEXTS]);

const INCLUDE: Shape =
    Either(&[Text, Fields(&[("path env_file", TEXT_OR_TEXTS), ("project_directory", Text)])]);

const EXTERNAL: Shape = Either(&[Flag, Fields(&[("name", Text)])]);
const VOLUME: Shape = Fields(&[
    ("name driver", Text),
    ("driver_opts", Map(&SCALAR)),
    ("external", EXTERNAL),
    ("labels", PAIRS),
]);
const NETWORK: Shape = Fields(&[
    ("name driver", Text),
    ("driver_opts ipam", MAP),
    ("external", EXTERNAL),
    ("internal attachable enable_ipv4 enable_ipv6", Flag),
    ("labels", PAIRS),
]);
const SECRET: Shape = Fields(&[
    ("name file environment driver template_driver", Text),
    ("driver_opts", MAP),
    ("external", EXTERNAL),
    ("labels", PAIRS),
]);
const CONFIG: Shape = Fields(&[
    ("name file environment content template_driver", Text),
    ("external", EXTERNAL),
    ("labels", PAIRS),
]);

const PORT: Shape = Either(&[
    Value(values::port),
    Fields(&[
        ("target!", INTEGER),
        ("published", SCALAR),
        ("name mode host_ip protocol app_protocol", Text),
    ]),
]);
const MOUNT: Shape = Either(&[
    Parsed(values::volume),
    Fields(&[
        ("type!", Word("bind volume tmpfs cluster npipe image")),
        ("source target! consistency", Text),
        ("read_only", Flag),
        ("bind volume tmpfs image", MAP),
    ]),
]);
/// The use of a secret or a config.
const REFERENCE: Shape =
    Either(&[Text, Fields(&[("source target uid gid", Text), ("mode", SCALAR)])]);
const ENV_FILE: Shape = Either(&[Text, Fields(&[("path! format", Text), ("required", Flag)])]);
const DEPENDENCY: Shape = Fields(&[
    ("condition!", Word("service_started service_healthy service_completed_successfully")),
    ("required", Boolean),
    ("restart", Flag),
]);
/// The use of a network.
const ATTACHMENT: Shape = Fields(&[
    ("aliases link_local_ips", TEXTS),
    ("interface_name ipv4_address ipv6_address mac_address", Text),
    ("priority gw_priority", Number),
    ("driver_opts", MAP),
]);
const BUILD: Shape = Fields(&[
    ("context dockerfile dockerfile_inline target network isolation", Text),
    ("args labels ssh additional_contexts extra_hosts", PAIRS),
    ("cache_from cache_to entitlements platforms tags", TEXTS),
    ("no_cache privileged pull", Flag),
    ("no_cache_filter provenance sbom secrets shm_size ulimits", Any),
]);
const HEALTH_CHECK: Shape = Fields(&[
    ("test", TEXT_OR_TEXTS),
    ("interval timeout start_period start_interval", DURATION),
    ("retries", INTEGER),
    ("disable", Flag),
]);
const DEPLOY: Shape = Fields(&[
    ("mode endpoint_mode", Text),
    ("replicas", INTEGER),
    ("labels", PAIRS),
    ("resources placement update_config rollback_config", MAP),
    (
        "restart_policy",
        Fields(&[("condition", Text), ("delay window", DURATION), ("max_attempts", INTEGER)]),
    ),
]);
