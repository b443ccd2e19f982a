//! The fields of the tools' results, for `outputSchema`.

use serde_json::{Map, Value, json};

/// The names of a result's fields, by their JSON type.
pub(super) type Output = &'static [(&'static str, &'static [&'static str])];

pub(super) const SPACE: Output = &[
    ("string", &["name", "id", "template", "state", "cause", "repository", "directory"]),
    ("string", &["deleted_at", "idle_timeout"]),
    ("array", &["refused_hosts"]),
];
pub(super) const COMMAND: Output = &[
    ("string", &["stdout", "stderr", "cause"]),
    ("integer", &["exit_code"]),
    ("boolean", &["cut", "timed_out"]),
];
pub(super) const TERMINAL: Output = &[
    ("string", &["terminal", "output"]),
    ("integer", &["exit_code", "first_offset", "offset"]),
    ("boolean", &["running", "cut"]),
];
pub(super) const FILE: Output = &[
    ("string", &["content", "media_type"]),
    ("integer", &["size", "next_offset", "next_line", "total_lines"]),
    ("boolean", &["cut"]),
];
pub(super) const PAGE: Output = &[
    ("string", &["url", "body"]),
    ("integer", &["status"]),
    ("array", &["headers"]),
    ("boolean", &["cut"]),
];
const ERROR: Output = &[("string", &["error", "message", "next"])];

/// Returns the JSON schema of a result. It requires no field, because some clients also apply it to errors.
pub(super) fn schema(output: Output) -> Value {
    let mut properties = Map::new();
    for &(kind, names) in output.iter().chain(ERROR) {
        for &name in names {
            properties.insert(name.to_owned(), json!({ "type": [kind, "null"] }));
        }
    }
    json!({ "type": "object", "properties": properties })
}
