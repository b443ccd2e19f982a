//! The requests to an identity provider.

use knot_server_monitoring::outbound;
use openidconnect::{DiscoveryError, HttpRequest, HttpResponse, core::CoreClientAuthMethod, http};
use reqwest::{RequestBuilder, Response, StatusCode, Url, header};
use serde::Deserialize;
use serde_json::Value;
use url::form_urlencoded;

use super::{Begun, Claims, Known, OpenIdError, Registration, unexpected};

/// Maximum size of a provider's response, in bytes.
const MAX_RESPONSE: usize = 1 << 20;

/// The fields of the token endpoint's response that knot uses.
#[derive(Deserialize)]
pub(super) struct Tokens {
    pub(super) id_token: String,
    access_token: String,
}

/// Why a provider could not be asked.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    #[error("{}", knot_core::with_causes(.0))]
    Http(#[from] reqwest::Error),
    /// The provider was not reached. Contains the cause and the remedy.
    #[error("{0}")]
    NotReached(String),
    #[error("the response is larger than {MAX_RESPONSE} bytes")]
    TooLarge,
    #[error(transparent)]
    Response(#[from] http::Error),
}

/// Sends a request of the OpenID library.
pub(super) async fn call(
    client: reqwest::Client,
    request: HttpRequest,
) -> Result<HttpResponse, CallError> {
    let response =
        reached(client.execute(request.try_into()?).await).map_err(CallError::NotReached)?;
    let mut answer = http::Response::builder().status(response.status());
    if let Some(headers) = answer.headers_mut() {
        *headers = response.headers().clone();
    }
    Ok(answer.body(read(response).await?)?)
}

/// Describes why the provider's configuration cannot be read.
pub(super) fn not_discovered(error: DiscoveryError<CallError>) -> OpenIdError {
    match error {
        DiscoveryError::Request(CallError::NotReached(why)) => OpenIdError::Provider(why),
        other => unexpected(other),
    }
}

/// Returns the response, unless there is none or it is the error page of a proxy.
fn reached(sent: reqwest::Result<Response>) -> Result<Response, String> {
    let response = sent.map_err(|error| {
        outbound::no_response(error.url().map(Url::as_str).unwrap_or_default(), &error)
    })?;
    outbound::page_of_proxy(&response).map_or(Ok(response), Err)
}

/// Exchanges the code of a sign-in for its tokens.
pub(super) async fn exchange(
    known: &Known,
    registration: &Registration,
    begun: &Begun,
    code: &str,
) -> Result<Tokens, OpenIdError> {
    let endpoint = known.metadata.token_endpoint();
    let endpoint =
        endpoint.ok_or_else(|| OpenIdError::Provider("it has no token endpoint".to_owned()))?;
    let mut request = known.http.post(endpoint.url().clone());
    let mut form = vec![
        ("grant_type", "authorization_code"),
        ("code", code),
        ("code_verifier", &begun.verifier),
        ("redirect_uri", &begun.redirect_uri),
    ];
    let id = registration.client_id.as_str();
    match registration.client_secret.as_deref() {
        None => form.push(("client_id", id)),
        Some(secret) if wants_secret_in_body(known) => {
            form.extend([("client_id", id), ("client_secret", secret)]);
        }
        Some(secret) => {
            let encode =
                |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
            request = request.basic_auth(encode(id), Some(encode(secret)));
        }
    }
    let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(form).finish();
    let request =
        request.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded").body(form);
    let (status, body) = send(request).await?;
    if !status.is_success() {
        return Err(refusal(status, &body));
    }
    // The parser's message could quote a token.
    serde_json::from_slice(&body).map_err(|_| {
        OpenIdError::Provider("the response lacks the ID token or the access token".to_owned())
    })
}

/// Returns the claims that the provider sends only on request. `verified` are those of the ID token.
pub(super) async fn user_info(
    known: &Known,
    endpoint: &Url,
    tokens: &Tokens,
    verified: &Claims,
) -> Result<Claims, OpenIdError> {
    let failed = |cause: &str| OpenIdError::Provider(format!("cannot read the user info: {cause}"));
    let (status, body) =
        send(known.http.get(endpoint.clone()).bearer_auth(&tokens.access_token)).await?;
    if !status.is_success() {
        return Err(failed(&outbound::refusal(status, &String::from_utf8_lossy(&body))));
    }
    let claims: Claims = serde_json::from_slice(&body).map_err(|_| {
        failed("it is not plain JSON; let the provider neither sign nor encrypt it")
    })?;
    if claims.get("sub") != verified.get("sub") {
        return Err(failed("it is about another user"));
    }
    Ok(claims)
}

fn wants_secret_in_body(known: &Known) -> bool {
    known.metadata.token_endpoint_auth_methods_supported().is_some_and(|methods| {
        methods.contains(&CoreClientAuthMethod::ClientSecretPost)
            && !methods.contains(&CoreClientAuthMethod::ClientSecretBasic)
    })
}

/// Interprets an error of the token endpoint. Any visitor can cause one with a wrong code.
fn refusal(status: StatusCode, body: &[u8]) -> OpenIdError {
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    let field = |name| json.get(name).and_then(Value::as_str).unwrap_or_default();
    let (error, description) = (field("error"), field("error_description"));
    let cause = match (error, description) {
        ("", _) => outbound::refusal(status, &String::from_utf8_lossy(body)),
        (_, "") => outbound::quote(error),
        _ => outbound::quote(&format!("{error}: {description}")),
    };
    // Auth0 shows a wrong secret only by the status.
    if status == StatusCode::UNAUTHORIZED
        || matches!(error, "invalid_client" | "unauthorized_client")
    {
        OpenIdError::Settings(format!(
            "{cause}; check the client id, and whether its secret has expired"
        ))
    } else if status.is_client_error() {
        OpenIdError::NotConfirmed(cause)
    } else {
        OpenIdError::Provider(cause)
    }
}

async fn send(request: RequestBuilder) -> Result<(StatusCode, Vec<u8>), OpenIdError> {
    let response = reached(request.header(header::ACCEPT, "application/json").send().await)
        .map_err(OpenIdError::Provider)?;
    Ok((response.status(), read(response).await.map_err(unexpected)?))
}

async fn read(mut response: Response) -> Result<Vec<u8>, CallError> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > MAX_RESPONSE {
            return Err(CallError::TooLarge);
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}
