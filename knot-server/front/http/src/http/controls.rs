//! Gives the scripts of pages the API's messages with [controls in place of commands](with_controls).
//!
//! They ask for that in the header `prefer`. All other clients get the messages as they are.

use axum::{
    body::{Body, to_bytes},
    extract::Request,
    http::header,
    response::{IntoResponse as _, Response},
};
use knot_input::advice::names_command;
use knot_server_state::problem::Problem;
use serde_json::Value;

use super::prefer::preference;
use crate::{html::advice::with_controls, steps::Next};

/// The preference that `web/static/api.js` sends.
const PREFERENCE: &str = "knot-controls";
/// The fields whose messages scripts show, as JSON pointers. Other fields can have users' text, such as a template's file.
const MESSAGES: [&str; 4] = ["/detail", "/cause", "/restart_refusal/message", "/notes"];

/// Rewrites the messages in a JSON response, if the request prefers that.
pub async fn translate(request: Request, next: impl Next) -> Response {
    let is_wanted = preference(request.headers(), PREFERENCE).is_some();
    let response = next.run(request).await;
    let kind = response.headers().get(header::CONTENT_TYPE);
    let is_json =
        kind.is_some_and(|kind| kind == "application/json" || kind == "application/problem+json");
    if !is_wanted || !is_json {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    // Handlers build JSON in memory, so this copies and waits for nothing.
    let Ok(body) = to_bytes(body, usize::MAX).await else {
        return Problem::internal().into_response();
    };
    parts.headers.remove(header::CONTENT_LENGTH);
    let body = match translated(&body) {
        Some(text) => Body::from(text),
        None => Body::from(body),
    };
    Response::from_parts(parts, body)
}

/// Returns `None` if the body stays as it is.
fn translated(body: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(body).ok().filter(|text| names_command(text))?;
    let mut json: Value = serde_json::from_str(text).ok()?;
    for pointer in MESSAGES {
        if let Some(field) = json.pointer_mut(pointer) {
            rewrite(field);
        }
    }
    Some(json.to_string())
}

fn rewrite(field: &mut Value) {
    match field {
        Value::String(message) => *message = with_controls(message),
        Value::Array(all) => all.iter_mut().for_each(rewrite),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn messages_are_translated_and_the_text_of_users_is_not() {
        let own = "run `knot space start a`";
        let body = |text: &str| {
            let refusal = json!({"message": text});
            json!({"cause": text, "notes": [text], "restart_refusal": refusal, "note": own})
        };
        let shown = translated(body(own).to_string().as_bytes()).unwrap();
        assert_eq!(serde_json::from_str::<Value>(&shown).unwrap(), body("use the button Start"));
        assert_eq!(translated(br#"{"detail": "no command"}"#), None);
    }
}
