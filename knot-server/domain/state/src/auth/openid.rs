//! Signs users in at identity providers, with OpenID Connect's authorization code flow.
//!
//! This module talks to providers, and checks what they answer. `accounts::provider_accounts` decides which
//! account a user gets.

mod identity;
mod requests;
mod token;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use knot_admission::{Admission, Seat};
use knot_core::{clock::Timestamp, id::Id, model::Provider};
use knot_server_monitoring::outbound;
use openidconnect::{
    ClientId, CsrfToken, IssuerUrl, Nonce, PkceCodeChallenge, RedirectUrl, Scope,
    core::{CoreAuthenticationFlow, CoreClient, CoreProviderMetadata},
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::time::Instant;

use self::{identity::identity, token::IdToken};

pub use identity::Identity;

/// What a provider says about a user. Providers differ in the types of many claims, so knot reads only
/// those that it uses.
type Claims = Map<String, Value>;

/// How long a request to a provider may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a provider's description and keys are used before they are read again.
const MAX_AGE: Duration = Duration::from_secs(60 * 60);
/// Minimum time between two readings because of a signature with an unknown key. Otherwise anybody
/// could make a server send any number of requests to a provider.
const MIN_AGE: Duration = Duration::from_secs(60);
/// How many sign-ins may wait for providers at a time.
const MAX_CONCURRENT: usize = 32;
/// Maximum number of further requests that wait.
const MAX_WAITING: usize = 1_024;

/// A provider could not sign a user in.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenIdError {
    /// Too many sign-ins are waiting for providers.
    #[error("too many sign-ins at once: try again in a few seconds")]
    Busy,
    /// The provider does not respond, or its response makes no sense.
    #[error(
        "the identity provider does not respond as expected ({0}): try again, or tell an admin"
    )]
    Provider(String),
    /// The settings of knot and of the provider do not fit. The text has the cause and the remedy.
    #[error("knot and the identity provider are not set up for each other ({0}): tell an admin")]
    Settings(String),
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
    /// The provider left out the user's groups because of their number. No longer returned: such a user
    /// signs in, and keeps the earlier groups.
    #[error(
        "the identity provider did not send your groups, because you have too many: ask an admin to \
         let it send only the groups that knot uses"
    )]
    TooManyGroups,
}

/// How this cluster is registered with a provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The provider's document.
    pub provider: Id<Provider>,
    /// The provider's issuer URL.
    pub issuer: String,
    /// The cluster's id at the provider.
    pub client_id: String,
    /// The cluster's secret at the provider, if it has one.
    pub client_secret: Option<String>,
    /// The claim with the id of a user.
    pub id_claim: String,
    /// The claim with the user's groups; empty for none.
    pub groups_claim: String,
    /// The audiences that a token may name in addition to the client id.
    pub audiences: BTreeSet<String>,
}

/// A sign-in that has begun. The browser keeps it until the provider sends the user back.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Begun {
    /// The provider that the user was sent to.
    pub provider: Id<Provider>,
    /// A random value that the provider returns.
    pub state: String,
    nonce: String,
    verifier: String,
    /// Where the provider sends the user back to. It must be the same in both requests, which can
    /// reach different servers.
    redirect_uri: String,
}

/// The identity providers that this server has talked to.
#[derive(Debug)]
pub struct OpenId {
    known: Mutex<BTreeMap<Id<Provider>, Known>>,
    running: Admission<()>,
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
        Self {
            known: Mutex::default(),
            running: Admission::lasting(MAX_CONCURRENT, MAX_WAITING, REQUEST_TIMEOUT),
        }
    }
}

impl OpenId {
    /// Begins a sign-in. Returns the address of the provider's page, and what
    /// [`finish`](Self::finish) needs.
    ///
    /// # Errors
    /// The provider does not respond correctly.
    pub async fn begin(
        &self,
        registration: &Registration,
        redirect_uri: String,
    ) -> Result<(String, Begun), OpenIdError> {
        let _running = self.turn().await?;
        let known = self.provider(registration.provider, &registration.issuer, MAX_AGE).await?;
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let scopes = scopes(&known.metadata, registration);
        let id = ClientId::new(registration.client_id.clone());
        let client = CoreClient::from_provider_metadata((*known.metadata).clone(), id, None)
            .set_redirect_uri(RedirectUrl::new(redirect_uri.clone()).map_err(unexpected)?);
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
    pub async fn finish(
        &self,
        registration: &Registration,
        begun: Begun,
        code: String,
    ) -> Result<Identity, OpenIdError> {
        let _running = self.turn().await?;
        let Registration { provider, issuer, .. } = registration;
        let mut known = self.provider(*provider, issuer, MAX_AGE).await?;
        let tokens = requests::exchange(&known, registration, &begun, &code).await?;
        let token = IdToken::parse(&tokens.id_token)?;
        if !token.is_signed_by(known.metadata.jwks()) {
            // The provider may have new keys.
            known = self.provider(*provider, issuer, MIN_AGE).await?;
        }
        let mut claims =
            token.verify(known.metadata.jwks(), registration, &begun.nonce, Timestamp::now())?;
        let mut unread = None;
        // The provider may send most claims only here.
        if let Some(endpoint) = known.metadata.userinfo_endpoint() {
            match requests::user_info(&known, endpoint.url(), &tokens, &claims).await {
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
    pub async fn check(&self, provider: Id<Provider>, issuer: &str) -> Result<(), OpenIdError> {
        let _running = self.turn().await?;
        self.provider(provider, issuer, MIN_AGE).await.map(drop)
    }

    /// Waits until this server may send another request to a provider.
    async fn turn(&self) -> Result<Seat<()>, OpenIdError> {
        self.running.wait(&[]).await.map_err(|reason| {
            if self.running.should_warn() {
                tracing::warn!(%reason, "sign-in rejected: too many wait for identity providers");
            }
            OpenIdError::Busy
        })
    }

    /// Returns a provider's description and keys, which this server has read at most `max_age` ago.
    async fn provider(
        &self,
        provider: Id<Provider>,
        issuer: &str,
        max_age: Duration,
    ) -> Result<Known, OpenIdError> {
        let known = self.known.lock().get(&provider).cloned();
        let known = known.filter(|known| known.issuer == issuer);
        if let Some(known) = known.filter(|known| known.read.elapsed() < max_age) {
            return Ok(known);
        }
        let url = IssuerUrl::new(issuer.to_owned()).map_err(unexpected)?;
        let http =
            outbound::client(url.url()).timeout(REQUEST_TIMEOUT).build().map_err(unexpected)?;
        let send = |request| requests::call(http.clone(), request);
        let metadata = CoreProviderMetadata::discover_async(url, &send).await;
        let metadata = Arc::new(metadata.map_err(requests::not_discovered)?);
        let known = Known { http, issuer: issuer.to_owned(), metadata, read: Instant::now() };
        self.known.lock().insert(provider, known.clone());
        Ok(known)
    }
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

fn unexpected(error: impl std::error::Error) -> OpenIdError {
    OpenIdError::Provider(outbound::describe(&error))
}
