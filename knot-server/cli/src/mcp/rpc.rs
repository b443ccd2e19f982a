//! Reads the messages of a client: JSON-RPC 2.0, one on each line. This is a pure function.

use serde_json::{Map, Value, json};

/// The versions of the protocol that begin with `initialize`, the newest first. Clients of later ones fall back to them.
const VERSIONS: [&str; 4] = ["2025-11-25", "2025-06-18", "2025-03-26", "2024-11-05"];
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
        id: Value,
        name: String,
        arguments: Map<String, Value>,
    },
    /// The end of the call with this id.
    Cancel(Value),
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
    let result = match method {
        "initialize" => {
            let (wanted, [newest, ..]) = (take("protocolVersion"), VERSIONS);
            json!({
                "protocolVersion": VERSIONS.into_iter().find(|version| wanted == *version).unwrap_or(newest),
                "capabilities": { "tools": {} },
                "serverInfo": { "name": "knot", "version": env!("CARGO_PKG_VERSION") },
                "instructions": instructions,
            })
        }
        "ping" => json!({}),
        "tools/list" => json!({ "tools": tools() }),
        "tools/call" => {
            return match (take("name"), take("arguments")) {
                (Value::String(name), Value::Object(arguments)) => {
                    Incoming::Call { id, name, arguments }
                }
                (Value::String(name), Value::Null) => {
                    Incoming::Call { id, name, arguments: Map::new() }
                }
                _ => refuse(
                    &id,
                    INVALID_PARAMETERS,
                    "expected the `name` of a tool, and an object `arguments`",
                ),
            };
        }
        _ => return refuse(&id, UNKNOWN_METHOD, "unknown method: this server has only tools"),
    };
    Incoming::Reply(json!({ "jsonrpc": "2.0", "id": id, "result": result }))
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
