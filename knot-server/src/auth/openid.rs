//! Signs users in at identity providers, with OpenID Connect's authorization code flow.
//!
//! This module talks to providers, and checks what they answer. [`provider_accounts`] decides which
//! account a user gets.
//!
//! [`provider_accounts`]: super::provider_accounts

mod identity;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use knot_core::{clock::Timestamp, id::Id, model::Provider};
use openidconnect::{
    AdditionalClaims, AuthType, AuthorizationCode, ClaimsVerificationError, ClientId, ClientSecret,
    CsrfToken, EndpointMaybeSet, EndpointNotSet, EndpointSet, HttpRequest, HttpResponse, IssuerUrl,
    Nonce, OAuth2TokenResponse as _, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, Scope,
    SignatureVerificationError, SubjectIdentifier, TokenResponse as _, UserInfoClaims,
    core::{
        CoreAuthenticationFlow, CoreClient, CoreClientAuthMethod, CoreGenderClaim, CoreIdToken,
        CoreJwsSigningAlgorithm as Algorithm, CoreProviderMetadata, CoreTokenResponse,
    },
};
use parking_lot::Mutex;
use reqwest::redirect;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, timeout},
};

use self::identity::identity;

pub(crate) use identity::Identity;

/// How long a request to a provider may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a provider's response, in bytes.
const MAX_RESPONSE: usize = 1 << 20;
/// How long a provider's description and keys are used before they are read again.
const MAX_AGE: Duration = Duration::from_secs(60 * 60);
/// Minimum time between two readings because of a signature with an unknown key. Otherwise anybody
/// could make a server send any number of requests to a provider.
const MIN_AGE: Duration = Duration::from_secs(60);
/// How many sign-ins may wait for providers at a time.
const MAX_CONCURRENT: usize = 32;
/// How far the provider's clock may differ from this server's.
const LEEWAY: Duration = Duration::from_secs(5 * 60);
/// The signatures that a provider may use. Those with a shared secret are not among them.
const ALGORITHMS: [Algorithm; 9] = [
    Algorithm::RsaSsaPkcs1V15Sha256,
    Algorithm::RsaSsaPkcs1V15Sha384,
    Algorithm::RsaSsaPkcs1V15Sha512,
    Algorithm::RsaSsaPssSha256,
    Algorithm::RsaSsaPssSha384,
    Algorithm::RsaSsaPssSha512,
    Algorithm::EcdsaP256Sha256,
    Algorithm::EcdsaP384Sha384,
    Algorithm::EdDsa,
];

/// A provider could not sign a user in.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum OpenIdError {
    /// Too many sign-ins are waiting for providers.
    #[error("too many sign-ins at once: try again in a few seconds")]
    Busy,
    /// The provider does not respond, or its response makes no sense.
    #[error(
        "the identity provider does not respond as expected ({0}): try again, or tell an admin"
    )]
    Provider(String),
    /// The provider did not confirm who the user is.
    #[error("the identity provider did not confirm who you are ({0}): try again")]
    NotConfirmed(String),
    /// The provider did not send the claim with the user's id.
    #[error(
        "the identity provider did not send the claim `{0}`, which identifies you: ask an admin to \
         correct the provider's settings"
    )]
    NoId(String),
    /// The claim with the user's id is an address that the provider has not verified.
    #[error(
        "the identity provider has not verified your `{0}`, which identifies you: verify it there, \
         and sign in again"
    )]
    Unverified(String),
    /// The provider left out the user's groups because of their number.
    #[error(
        "the identity provider did not send your groups, because you have too many: ask an admin to \
         let it send only the groups that knot uses"
    )]
    TooManyGroups,
}

/// How this cluster is registered with a provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Registration {
    pub(crate) provider: Id<Provider>,
    pub(crate) issuer: String,
    pub(crate) client_id: String,
    pub(crate) client_secret: Option<String>,
    /// The claim with the id of a user.
    pub(crate) id_claim: String,
    /// The claim with the user's groups; empty for none.
    pub(crate) groups_claim: String,
}

/// A sign-in that has begun. The browser keeps it until the provider sends the user back.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Begun {
    pub(crate) provider: Id<Provider>,
    /// A random value that the provider returns.
    pub(crate) state: String,
    nonce: String,
    verifier: String,
    /// Where the provider sends the user back to. It must be the same in both requests, which can
    /// reach different servers.
    redirect_uri: String,
}

/// The identity providers that this server has talked to.
#[derive(Debug)]
pub(crate) struct OpenId {
    known: Mutex<BTreeMap<Id<Provider>, Known>>,
    running: Semaphore,
}

/// A provider's description and keys.
#[derive(Clone, Debug)]
struct Known {
    http: reqwest::Client,
    issuer: String,
    metadata: Arc<CoreProviderMetadata>,
    read: Instant,
}

impl Default for OpenId {
    fn default() -> Self {
        Self { known: Mutex::default(), running: Semaphore::new(MAX_CONCURRENT) }
    }
}

impl OpenId {
    /// Begins a sign-in. Returns the address of the provider's page, and what
    /// [`finish`](Self::finish) needs.
    ///
    /// # Errors
    /// The provider does not respond correctly.
    pub(crate) async fn begin(
        &self,
        registration: &Registration,
        redirect_uri: String,
    ) -> Result<(String, Begun), OpenIdError> {
        let _running = self.turn().await?;
        let known = self.provider(registration, MAX_AGE).await?;
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let scopes = scopes(&known.metadata, registration);
        let client = client(registration, &known, redirect_uri.clone())?;
        let request = client.authorize_url(
            CoreAuthenticationFlow::AuthorizationCode,
            CsrfToken::new_random,
            Nonce::new_random,
        );
        let (url, state, nonce) = request.add_scopes(scopes).set_pkce_challenge(challenge).url();
        let begun = Begun {
            provider: registration.provider,
            state: state.into_secret(),
            nonce: nonce.secret().clone(),
            verifier: verifier.into_secret(),
            redirect_uri,
        };
        Ok((url.to_string(), begun))
    }

    /// Completes a sign-in with the code that the provider has sent back.
    ///
    /// # Errors
    /// The provider does not respond correctly, or does not confirm who the user is.
    pub(crate) async fn finish(
        &self,
        registration: &Registration,
        begun: Begun,
        code: String,
    ) -> Result<Identity, OpenIdError> {
        let _running = self.turn().await?;
        let mut known = self.provider(registration, MAX_AGE).await?;
        let client = client(registration, &known, begun.redirect_uri.clone())?;
        let http = known.http();
        let exchange = client.exchange_code(AuthorizationCode::new(code)).map_err(unexpected)?;
        let exchange = exchange.set_pkce_verifier(PkceCodeVerifier::new(begun.verifier));
        let tokens = exchange.request_async(&http).await.map_err(|error| match error {
            openidconnect::RequestTokenError::ServerResponse(response) => {
                OpenIdError::NotConfirmed(response.to_string())
            }
            error => unexpected(error),
        })?;
        let token = tokens.id_token().ok_or_else(|| unexpected(NoIdToken))?;
        let nonce = Nonce::new(begun.nonce);
        if let Err(error) = verify(&client, token, &nonce) {
            if !is_key_unknown(&error) {
                return Err(OpenIdError::NotConfirmed(error.to_string()));
            }
            // The provider may have new keys.
            known = self.provider(registration, MIN_AGE).await?;
            let client = crate::auth::openid::client(registration, &known, begun.redirect_uri)?;
            let verified = verify(&client, token, &nonce);
            verified.map_err(|error| OpenIdError::NotConfirmed(error.to_string()))?;
        }
        let mut claims = claims(token).ok_or_else(|| unexpected(NoIdToken))?;
        let mut unread = None;
        // The provider may send most claims only here.
        if known.metadata.userinfo_endpoint().is_some() {
            match user_info(&client, &tokens, &claims, &http).await {
                Ok(more) => more.into_iter().for_each(|(name, value)| {
                    claims.entry(name).or_insert(value);
                }),
                Err(error) => {
                    tracing::warn!(%error, "cannot read further claims of a user");
                    unread = Some(error);
                }
            }
        }
        identity(&claims, registration, unread.as_ref())
    }

    /// Checks that a provider responds correctly.
    ///
    /// # Errors
    /// It does not.
    pub(crate) async fn check(&self, registration: &Registration) -> Result<(), OpenIdError> {
        let _running = self.turn().await?;
        self.provider(registration, MIN_AGE).await.map(drop)
    }

    /// Waits until this server may send another request to a provider.
    async fn turn(&self) -> Result<SemaphorePermit<'_>, OpenIdError> {
        let turn = timeout(REQUEST_TIMEOUT, self.running.acquire()).await;
        turn.ok().and_then(Result::ok).ok_or(OpenIdError::Busy)
    }

    /// Returns a provider's description and keys, which this server has read at most `max_age` ago.
    async fn provider(
        &self,
        registration: &Registration,
        max_age: Duration,
    ) -> Result<Known, OpenIdError> {
        let known = self.known.lock().get(&registration.provider).cloned();
        let known = known.filter(|known| known.issuer == registration.issuer);
        if let Some(known) = known.filter(|known| known.read.elapsed() < max_age) {
            return Ok(known);
        }
        let issuer = IssuerUrl::new(registration.issuer.clone()).map_err(unexpected)?;
        let mut http =
            reqwest::Client::builder().redirect(redirect::Policy::none()).timeout(REQUEST_TIMEOUT);
        if issuer.url().scheme() != "https" {
            // A machine without any CA certificates can still use plain HTTP.
            http = http.tls_certs_only([]);
        }
        let http = http.build().map_err(unexpected)?;
        let send = |request| call(http.clone(), request);
        let metadata = CoreProviderMetadata::discover_async(issuer, &send).await;
        let metadata = Arc::new(metadata.map_err(unexpected)?);
        let issuer = registration.issuer.clone();
        let known = Known { http, issuer, metadata, read: Instant::now() };
        self.known.lock().insert(registration.provider, known.clone());
        Ok(known)
    }
}

impl Known {
    /// Returns the function with which the OpenID library sends requests.
    fn http(&self) -> impl Fn(HttpRequest) -> CallFuture + use<> {
        let http = self.http.clone();
        move |request| Box::pin(call(http.clone(), request))
    }
}

type CallFuture = std::pin::Pin<Box<dyn Future<Output = Result<HttpResponse, CallError>> + Send>>;

/// Why a provider could not be asked.
#[derive(Debug, thiserror::Error)]
enum CallError {
    #[error("{}", knot_core::with_causes(.0))]
    Http(#[from] reqwest::Error),
    #[error("the response is larger than {MAX_RESPONSE} bytes")]
    TooLarge,
    #[error(transparent)]
    Response(#[from] openidconnect::http::Error),
}

#[derive(Debug, thiserror::Error)]
#[error("the response contains no valid ID token")]
struct NoIdToken;

async fn call(http: reqwest::Client, request: HttpRequest) -> Result<HttpResponse, CallError> {
    let mut response = http.execute(request.try_into()?).await?;
    let mut answer = openidconnect::http::Response::builder().status(response.status());
    if let Some(headers) = answer.headers_mut() {
        *headers = response.headers().clone();
    }
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > MAX_RESPONSE {
            return Err(CallError::TooLarge);
        }
        body.extend_from_slice(&chunk);
    }
    Ok(answer.body(body)?)
}

/// A client that can send users to the provider, and perhaps exchange codes and read claims.
type Client = CoreClient<
    EndpointSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointMaybeSet,
    EndpointMaybeSet,
>;

fn client(
    registration: &Registration,
    known: &Known,
    redirect_uri: String,
) -> Result<Client, OpenIdError> {
    let secret = registration.client_secret.clone().map(ClientSecret::new);
    let id = ClientId::new(registration.client_id.clone());
    let client = CoreClient::from_provider_metadata((*known.metadata).clone(), id, secret)
        .set_redirect_uri(RedirectUrl::new(redirect_uri).map_err(unexpected)?);
    let methods = known.metadata.token_endpoint_auth_methods_supported();
    let only_in_body = methods.is_some_and(|methods| {
        methods.contains(&CoreClientAuthMethod::ClientSecretPost)
            && !methods.contains(&CoreClientAuthMethod::ClientSecretBasic)
    });
    Ok(if only_in_body { client.set_auth_type(AuthType::RequestBody) } else { client })
}

/// Returns the scopes to ask for: a provider may refuse those that it does not know.
fn scopes(metadata: &CoreProviderMetadata, registration: &Registration) -> Vec<Scope> {
    let supported = metadata.scopes_supported();
    let is_known = |name: &&str| match supported {
        Some(supported) => supported.iter().any(|scope| scope.as_str() == *name),
        None => *name != "groups",
    };
    let wanted = ["profile", "email", "groups"].into_iter();
    let wanted = wanted.filter(|name| *name != "groups" || !registration.groups_claim.is_empty());
    wanted.filter(is_known).map(|name| Scope::new(name.to_owned())).collect()
}

/// Checks the signature of an ID token, for whom and when it was issued, and that it belongs to this
/// sign-in.
fn verify(
    client: &Client,
    token: &CoreIdToken,
    nonce: &Nonce,
) -> Result<(), ClaimsVerificationError> {
    let verifier = client.id_token_verifier().set_allowed_algs(ALGORITHMS);
    let now = UNIX_EPOCH + Duration::from_millis(Timestamp::now().0.unsigned_abs());
    let verifier = verifier.set_time_fn(move || (now - LEEWAY).into());
    token.claims(&verifier, nonce).map(drop)
}

fn is_key_unknown(error: &ClaimsVerificationError) -> bool {
    use SignatureVerificationError::{CryptoError, NoMatchingKey};
    matches!(error, ClaimsVerificationError::SignatureVerification(NoMatchingKey | CryptoError(_)))
}

/// Returns the claims that the provider sends only on request.
async fn user_info(
    client: &Client,
    tokens: &CoreTokenResponse,
    claims: &Map<String, Value>,
    http: &(impl Fn(HttpRequest) -> CallFuture + Sync),
) -> Result<Map<String, Value>, OpenIdError> {
    let subject = claims.get("sub").and_then(Value::as_str).unwrap_or_default().to_owned();
    let subject = Some(SubjectIdentifier::new(subject));
    let request = client.user_info(tokens.access_token().clone(), subject).map_err(unexpected)?;
    let claims: UserInfoClaims<OtherClaims, CoreGenderClaim> =
        request.request_async(http).await.map_err(unexpected)?;
    match serde_json::to_value(&claims) {
        Ok(Value::Object(claims)) => Ok(claims),
        _ => Ok(Map::new()),
    }
}

/// Claims that the OpenID standard does not define.
#[derive(Debug, Serialize, Deserialize)]
struct OtherClaims {
    #[serde(flatten)]
    claims: Map<String, Value>,
}

impl AdditionalClaims for OtherClaims {}

/// Returns all claims of an ID token. Verify it first.
fn claims(token: &CoreIdToken) -> Option<Map<String, Value>> {
    let token = token.to_string();
    let payload = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    serde_json::from_slice(&payload).ok()
}

fn unexpected(error: impl std::error::Error) -> OpenIdError {
    OpenIdError::Provider(knot_core::with_causes(&error))
}
