//! Reads the messages of a client: JSON-RPC 2.0, one on each line. This is a pure function.

use std::time::Duration;

use serde_json::{Map, Value, json};

/// The versions of the protocol that begin with `initialize`, the newest first.
const VERSIONS: [&str; 4] = ["2025-11-25", "2025-06-18", "2025-03-26", "2024-11-05"];
/// The version without `initialize`, which each request names in its `_meta`.
const STATELESS_VERSION: &str = "2026-07-28";
const VERSION_KEY: &str = "io.modelcontextprotocol/protocolVersion";
const CAPABILITIES_KEY: &str = "io.modelcontextprotocol/clientCapabilities";
const UNSUPPORTED_VERSION: i32 = -32_022;
const PARSE_ERROR: i32 = -32_700;
const INVALID_REQUEST: i32 = -32_600;
const UNKNOWN_METHOD: i32 = -32_601;
pub(super) const INVALID_PARAMETERS: i32 = -32_602;

/// The meaning of a message.
#[derive(Debug, PartialEq)]
pub(super) enum Incoming {
    Nothing,
    /// This reply.
    Reply(Value),
    Call {
        request: Request,
        name: String,
        arguments: Map<String, Value>,
        /// The token under which the client expects progress.
        progress: Option<Value>,
    },
    /// The end of the call with this id.
    Cancel(Value),
}

/// The parts of a request that shape its reply.
#[derive(Debug, PartialEq)]
pub(super) struct Request {
    pub(super) id: Value,
    is_stateless: bool,
}

impl Request {
    /// Reads the `_meta` of a request. The error is the reply.
    fn new(id: Value, meta: &Value) -> Result<Self, Value> {
        match meta.get(VERSION_KEY).and_then(Value::as_str) {
            None => Ok(Self { id, is_stateless: false }),
            Some(STATELESS_VERSION) if meta.get(CAPABILITIES_KEY).is_some_and(Value::is_object) => {
                Ok(Self { id, is_stateless: true })
            }
            Some(STATELESS_VERSION) => {
                Err(error(&id, INVALID_PARAMETERS, &format!("`_meta` lacks {CAPABILITIES_KEY}")))
            }
            Some(requested) => {
                let error = json!({
                    "code": UNSUPPORTED_VERSION,
                    "message": format!("unsupported version: use {STATELESS_VERSION}, or `initialize`"),
                    "data": { "supported": [STATELESS_VERSION], "requested": requested },
                });
                Err(json!({ "jsonrpc": "2.0", "id": id, "error": error }))
            }
        }
    }

    pub(super) fn reply(&self, mut result: Value) -> Value {
        if let Some(fields) = result.as_object_mut().filter(|_| self.is_stateless) {
            let meta = json!({ "io.modelcontextprotocol/serverInfo": server_info() });
            fields.insert("_meta".to_owned(), meta);
            fields.insert("resultType".to_owned(), json!("complete"));
        }
        json!({ "jsonrpc": "2.0", "id": self.id, "result": result })
    }
}

/// `line` is `None` if it was too long. `tools` returns their list.
pub(super) fn read(line: Option<&[u8]>, instructions: &str, tools: fn() -> Value) -> Incoming {
    let refuse = |id: &Value, code, why: &str| Incoming::Reply(error(id, code, why));
    let mut message =
        match line.map(|line| (line.trim_ascii(), serde_json::from_slice::<Value>(line))) {
            None => {
                return refuse(
                    &Value::Null,
                    INVALID_REQUEST,
                    "the message is too long: send at most 16 MiB",
                );
            }
            Some(([], _)) => return Incoming::Nothing,
            Some((_, Ok(Value::Object(message)))) => message,
            Some((_, Ok(_))) => {
                return refuse(&Value::Null, INVALID_REQUEST, "expected one object on each line");
            }
            Some((_, Err(why))) => {
                return refuse(&Value::Null, PARSE_ERROR, &format!("invalid JSON: {why}"));
            }
        };
    let (id, mut parameters) = (message.remove("id"), message.remove("params").unwrap_or_default());
    let mut take = |name: &str| parameters.get_mut(name).map(Value::take).unwrap_or_default();
    let (id, method) = match (id, message.get("method").and_then(Value::as_str)) {
        (Some(id), Some(method)) => (id, method),
        (None, Some("notifications/cancelled")) => return Incoming::Cancel(take("requestId")),
        _ => return Incoming::Nothing,
    };
    let meta = take("_meta");
    let request = match Request::new(id, &meta) {
        Ok(request) => request,
        Err(reply) => return Incoming::Reply(reply),
    };
    let result = match (method, request.is_stateless) {
        ("initialize", false) => {
            let (wanted, [newest, ..]) = (take("protocolVersion"), VERSIONS);
            json!({
                "protocolVersion": VERSIONS.into_iter().find(|version| wanted == *version).unwrap_or(newest),
                "capabilities": { "tools": {} },
                "serverInfo": server_info(),
                "instructions": instructions,
            })
        }
        ("server/discover", true) => json!({
            "supportedVersions": [STATELESS_VERSION],
            "capabilities": { "tools": {} },
            "instructions": instructions,
            "ttlMs": 0,
            "cacheScope": "private",
        }),
        ("ping", false) => json!({}),
        ("tools/list", false) => json!({ "tools": tools() }),
        ("tools/list", true) => json!({ "tools": tools(), "ttlMs": 0, "cacheScope": "private" }),
        ("tools/call", _) => {
            let (name, arguments) = match (take("name"), take("arguments")) {
                (Value::String(name), Value::Object(arguments)) => (name, arguments),
                (Value::String(name), Value::Null) => (name, Map::new()),
                _ => {
                    let why = "expected the `name` of a tool, and an object `arguments`";
                    return refuse(&request.id, INVALID_PARAMETERS, why);
                }
            };
            let progress = meta.get("progressToken").filter(|token| !token.is_null()).cloned();
            return Incoming::Call { request, name, arguments, progress };
        }
        _ => {
            return refuse(
                &request.id,
                UNKNOWN_METHOD,
                "unknown method: this server has only tools",
            );
        }
    };
    Incoming::Reply(request.reply(result))
}

fn server_info() -> Value {
    json!({ "name": "knot", "version": env!("CARGO_PKG_VERSION") })
}

/// Returns the notification that a call is still under way.
pub(super) fn progress(token: &Value, elapsed: Duration) -> Value {
    let message = format!("running for {} s", elapsed.as_secs());
    let parameters =
        json!({ "progressToken": token, "progress": elapsed.as_secs_f64(), "message": message });
    json!({ "jsonrpc": "2.0", "method": "notifications/progress", "params": parameters })
}

pub(super) fn error(id: &Value, code: i32, message: &str) -> Value {
    json!({ "jsonrpc": "2.0", "id": id, "error": { "code": code, "message": message } })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(line: &str) -> Value {
        match read(Some(line.as_bytes()), "", || json!([])) {
            Incoming::Reply(reply) => reply,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_client_gets_its_own_version_or_else_the_newest() {
        for (wanted, given) in [("2024-11-05", "2024-11-05"), ("2031-01-01", VERSIONS[0])] {
            let request = json!({ "id": "a", "method": "initialize", "params": { "protocolVersion": wanted } });
            assert_eq!(reply(&request.to_string())["result"]["protocolVersion"], given);
        }
    }

    #[test]
    fn a_request_without_a_session_names_its_version_and_capabilities() {
        let discover = |version: &str, capabilities: Value| {
            let meta = json!({ VERSION_KEY: version, CAPABILITIES_KEY: capabilities });
            let request =
                json!({ "id": 1, "method": "server/discover", "params": { "_meta": meta } });
            reply(&request.to_string())
        };
        assert_eq!(discover("2026-07-28", json!({}))["result"]["resultType"], "complete");
        assert_eq!(discover("2026-07-28", Value::Null)["error"]["code"], INVALID_PARAMETERS);
        assert_eq!(
            discover("2031-01-01", json!({}))["error"]["data"]["supported"][0],
            "2026-07-28"
        );
    }

    #[test]
    fn every_broken_request_gets_an_error_and_no_notification_does() {
        for (line, code) in [
            ("{", PARSE_ERROR),
            ("[]", INVALID_REQUEST),
            (r#"{"id":1,"method":"server/discover"}"#, UNKNOWN_METHOD),
            (r#"{"id":1,"method":"tools/call","params":[]}"#, INVALID_PARAMETERS),
        ] {
            assert_eq!(reply(line)["error"]["code"], code, "{line}");
        }
        for line in ["\r\n", r#"{"method":"notifications/initialized"}"#, r#"{"id":1,"result":{}}"#]
        {
            assert_eq!(read(Some(line.as_bytes()), "", || json!([])), Incoming::Nothing);
        }
    }
}
