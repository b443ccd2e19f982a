//! Extractors for request bodies, with limits on size and time. Invalid bodies are rejected with a
//! problem that names the fault, and so are those that arrive after their caller has lost access.

use std::time::Duration;

use axum::{
    Json,
    body::Bytes,
    extract::{
        DefaultBodyLimit, FromRequest, Request,
        rejection::{BytesRejection, JsonRejection},
    },
    http::{StatusCode, header::CONTENT_TYPE},
    response::IntoResponse,
};
use futures_util::StreamExt as _;
use knot_input::text;
use knot_server_state::{
    access::admission::Admitted,
    app::App,
    problem::{Code, Problem},
};
use serde::de::DeserializeOwned;

/// Maximum size of a body, in bytes.
pub const MAX_BODY_SIZE: usize = 1 << 20;
/// Maximum size of a body that anybody can send without credentials, in bytes.
pub const MAX_ANONYMOUS_SIZE: usize = 16 << 10;
/// How long a client may take to send a body.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for a request that is refused anyway.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads the body of a refused request, if it arrives soon. Closing a connection with unread data resets
/// it, and the client would lose the response.
pub async fn discard(request: Request) {
    let (mut chunks, mut size) = (request.into_body().into_data_stream(), 0);
    let read = async {
        while size <= MAX_BODY_SIZE
            && let Some(Ok(chunk)) = chunks.next().await
        {
            size += chunk.len();
        }
    };
    tokio::time::timeout(DISCARD_TIMEOUT, read).await.ok();
}

/// A JSON body of at most `MAX` bytes.
pub struct Body<T, const MAX: usize = MAX_BODY_SIZE>(pub T);

impl<T: DeserializeOwned, const MAX: usize> FromRequest<App> for Body<T, MAX> {
    type Rejection = Problem;

    async fn from_request(mut request: Request, app: &App) -> Result<Self, Problem> {
        DefaultBodyLimit::max(MAX).apply(&mut request);
        let caller = request.extensions().get::<Admitted>().copied();
        let mut decoded = Request::default();
        let kind = request.headers().get(CONTENT_TYPE).map(|kind| (CONTENT_TYPE, kind.clone()));
        decoded.headers_mut().extend(kind);
        let bytes = arrive(app, caller, Bytes::from_request(request, app)).await?;
        let bytes = bytes.map_err(|error| refused(error.status(), &error.body_text(), MAX))?;
        let text = text::decode(&bytes)
            .map_err(|error| refused(StatusCode::BAD_REQUEST, &error.to_string(), MAX))?;
        *decoded.body_mut() = text.into();
        let read = Json::from_request(decoded, app).await;
        let Json(value) = read.map_err(|rejection| match rejection {
            JsonRejection::MissingJsonContentType(_) => Problem::new(
                Code::UnsupportedType,
                "expected a JSON body: send `content-type: application/json`",
            ),
            other => refused(other.status(), &other.body_text(), MAX),
        })?;
        Ok(Self(value))
    }
}

/// A template file.
pub struct Yaml(pub String);

impl FromRequest<App> for Yaml {
    type Rejection = Problem;

    async fn from_request(request: Request, app: &App) -> Result<Self, Problem> {
        let kind = request.headers().get("content-type").and_then(|value| value.to_str().ok());
        let kind = kind.and_then(|kind| kind.split(';').next()).unwrap_or_default().trim();
        if !matches!(kind, "application/yaml" | "text/yaml" | "application/x-yaml") {
            return Err(Problem::new(
                Code::UnsupportedType,
                "expected a template file: send `content-type: application/yaml`",
            ));
        }
        let caller = request.extensions().get::<Admitted>().copied();
        let bytes = arrive(app, caller, Bytes::from_request(request, app)).await?;
        let bytes = bytes.map_err(|rejection: BytesRejection| {
            let status = rejection.into_response().status();
            refused(status, "it could not be read completely", MAX_BODY_SIZE)
        })?;
        text::decode(&bytes).map(Self).map_err(|error| {
            Problem::new(Code::MalformedRequest, format!("cannot read the template file: {error}"))
        })
    }
}

/// Waits for a body, for a limited time, and then checks the caller again if there is one.
pub async fn arrive<T>(
    app: &App,
    caller: Option<Admitted>,
    read: impl Future<Output = T>,
) -> Result<T, Problem> {
    let body = tokio::time::timeout(READ_TIMEOUT, read).await.map_err(|_| {
        let seconds = READ_TIMEOUT.as_secs();
        Problem::new(
            Code::RequestTimeout,
            format!("the body did not arrive within {seconds} s: try again"),
        )
    })?;
    caller.map_or(Ok(()), |caller| caller.check(app))?;
    Ok(body)
}

fn refused(status: StatusCode, why: &str, max: usize) -> Problem {
    if status == StatusCode::PAYLOAD_TOO_LARGE {
        return Problem::new(
            Code::TooLarge,
            format!("the body is too large: send at most {max} bytes"),
        );
    }
    let why = why.strip_prefix("Failed to parse the request body as JSON: ").unwrap_or(why);
    Problem::new(Code::MalformedRequest, format!("invalid body: {why}"))
}
