//! Answers the requests of agents and builders for tokens and signatures, from this server's replica.
//!
//! Any program in a space can send them, and may even have the agent's key.

use std::{
    cmp::Reverse,
    collections::HashMap,
    future::ready,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{StreamExt as _, stream};
use knot_core::{
    agent::{
        Outgoing,
        credentials::{ANNOUNCEMENT, MAX_REQUEST, PublicKey, Reply, Request, Token, Wanted},
    },
    id::Id,
    model::{Secret, SecretKind, Space, SpaceStatus},
    replica::Doc,
    secrets::{Keyring, SshKey},
    wire::{self, MAX_AGENT_FRAME},
};
use knot_input::repository::Url;
use parking_lot::Mutex;
use quinn::{Connection, RecvStream, SendStream};
use tokio::{
    io::join,
    time::{sleep_until, timeout},
};

use super::{
    git::{self, Recorder},
    open,
    scope::{self, Reach},
};

/// How long an agent may take to send its request, and to read the reply.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of requests of one space in each [`RATE_PERIOD`]. An agent sends at most 128 at a time.
const MAX_REQUESTS: u32 = 150;
/// The period in which requests are counted. It is shorter than the 5 s that an agent waits for a reply.
const RATE_PERIOD: Duration = Duration::from_secs(3);
/// Maximum number of connections of one space to the git gate. An agent opens fewer, and queues the rest.
const MAX_CONNECTIONS: usize = 32;
/// Maximum number of requests of one builder that are served at once. Further ones wait.
const MAX_CONCURRENT: usize = MAX_CONNECTIONS + 8;

/// Counts the requests of each space, to limit them.
#[derive(Debug, Default)]
pub struct RequestRate {
    period: Mutex<Option<Period>>,
    /// Each connection to the git gate holds a clone of its space's value.
    connections: Mutex<HashMap<Id<Space>, Arc<()>>>,
}

#[derive(Debug)]
struct Period {
    began: Instant,
    requests: HashMap<Id<Space>, u32>,
    has_warned: bool,
}

impl RequestRate {
    /// Returns whether a request is within the limit of this period or, after a wait, of the next.
    async fn wait(&self, space: Id<Space>) -> bool {
        let now = Instant::now();
        if self.admits(space, now) {
            return true;
        }
        let next = self.period.lock().as_ref().map_or(now, |period| period.began + RATE_PERIOD);
        sleep_until(next.into()).await;
        if self.admits(space, next) {
            return true;
        }
        if self.should_warn() {
            tracing::warn!(%space, "request for a credential rejected: the space asks too often");
        }
        false
    }

    /// Returns whether to log a rejection, which is true once in each period.
    fn should_warn(&self) -> bool {
        self.period
            .lock()
            .as_mut()
            .is_some_and(|period| !std::mem::replace(&mut period.has_warned, true))
    }

    /// Counts a request, and returns whether it is within the limit.
    fn admits(&self, space: Id<Space>, now: Instant) -> bool {
        let mut period = self.period.lock();
        period.take_if(|period| now.duration_since(period.began) >= RATE_PERIOD);
        let period = period.get_or_insert_with(|| Period {
            began: now,
            requests: HashMap::new(),
            has_warned: false,
        });
        let count = period.requests.entry(space).or_default();
        *count = count.saturating_add(1);
        *count <= MAX_REQUESTS
    }

    /// Counts a connection to the git gate for as long as the result lives, if it is within the limit.
    fn connect(&self, space: Id<Space>) -> Option<Arc<()>> {
        let mut all = self.connections.lock();
        all.retain(|_, count| Arc::strong_count(count) > 1);
        let count = all.entry(space).or_default();
        (Arc::strong_count(count) <= MAX_CONNECTIONS).then(|| Arc::clone(count))
    }
}

/// Serves a stream of a space's agent, after its [`ANNOUNCEMENT`]. With an `obstacle`, the agent
/// gets only that reason.
pub async fn serve(
    keyring: &Keyring,
    rate: &RequestRate,
    space: Id<Space>,
    obstacle: Option<String>,
    streams: (SendStream, RecvStream),
) {
    let reply_to = |request: Request| ready(answer(keyring, space, &request));
    serve_with(keyring, rate, space, obstacle, streams, None, reply_to).await;
}

/// Like [`serve`], with the reply of `reply_to`. With a recorder, the stream can become a connection to the git gate.
pub async fn serve_with<F: Future<Output = Reply>>(
    keyring: &Keyring,
    rate: &RequestRate,
    space: Id<Space>,
    obstacle: Option<String>,
    (mut send, mut receive): (SendStream, RecvStream),
    record: Option<Recorder>,
    reply_to: impl FnOnce(Request) -> F,
) {
    let denied = |why: &str| Reply::Denied { why: why.to_owned() };
    let mut counted = None;
    let exchange = async {
        let request: Request = wire::read_frame(&mut receive, MAX_REQUEST).await.ok()??;
        let mut reply = match obstacle {
            Some(why) => Reply::Denied { why },
            None if rate.wait(space).await => reply_to(request).await,
            None => denied("this space asks for credentials too often: try again in ten seconds"),
        };
        if matches!(reply, Reply::GitGate {}) {
            counted = record.zip(rate.connect(space));
            if counted.is_none() {
                if rate.should_warn() {
                    tracing::warn!(%space, "connection to the git gate rejected: the space has too many");
                }
                reply = denied("the git gate accepts no further connection now: try again later");
            }
        }
        wire::write_frame(&mut send, &reply, MAX_AGENT_FRAME).await.ok()?;
        if counted.is_none() {
            send.finish().ok()?;
            send.stopped().await.ok()?;
        }
        Some(())
    };
    let replied = timeout(REQUEST_TIMEOUT, exchange).await;
    if let (Ok(Some(())), Some((record, _count))) = (replied, counted) {
        git::serve(keyring.clone(), space, join(receive, send), record).await;
    }
}

/// Answers the requests of a space's builder, until its connection ends.
pub async fn serve_builder(
    keyring: &Keyring,
    space: Id<Space>,
    connection: &Connection,
    record: &Recorder,
) {
    let rate = &RequestRate::default();
    let streams =
        stream::unfold((), |()| async move { Some((connection.accept_bi().await.ok()?, ())) });
    let served = streams.for_each_concurrent(MAX_CONCURRENT, |(send, mut receive)| async move {
        let first = wire::read_frame::<_, Outgoing>(&mut receive, MAX_REQUEST);
        let first = timeout(REQUEST_TIMEOUT, first).await;
        if matches!(first, Ok(Ok(Some(ANNOUNCEMENT)))) {
            let reply_to = |request: Request| ready(answer(keyring, space, &request));
            let record = Some(record.clone());
            serve_with(keyring, rate, space, None, (send, receive), record, reply_to).await;
        }
    });
    served.await;
}

/// Returns the reply to a request of a space.
pub fn answer(keyring: &Keyring, space: Id<Space>, request: &Request) -> Reply {
    let replica = keyring.replica();
    let Some(space) = replica.get(space) else {
        return Reply::Denied { why: "this space was deleted".to_owned() };
    };
    // After the clone, a stranger's code may speak for the agent. So the home has the last word.
    let has_checkout = || {
        let status = replica.record::<SpaceStatus>(space.id(), space.placement.server);
        status.and_then(|status| status.workspace).is_some_and(|one| one.head.is_some())
    };
    let asker = Asker { keyring, is_cloning: request.for_clone && !has_checkout(), space: &space };
    let reply = match &request.wanted {
        Wanted::Token { url } => asker.token(url),
        Wanted::Keys {} => asker.keys(),
        Wanted::Signature { key, data } => asker.signature(key, data),
        Wanted::GitGate {} => {
            git::admit(replica, space.id()).map(|_| Reply::GitGate {}).map_err(str::to_owned)
        }
        _ => Err("this server does not know the request: upgrade it".to_owned()),
    };
    reply.unwrap_or_else(|why| Reply::Denied { why })
}

/// A space that asks for a credential.
struct Asker<'a> {
    keyring: &'a Keyring,
    space: &'a Doc<Space>,
    is_cloning: bool,
}

impl Asker<'_> {
    /// Returns the secrets of a kind that the space may use now, the best first.
    fn usable(&self, kind: SecretKind, is_cloning: bool) -> Vec<Doc<Secret>> {
        let mut secrets = scope::of_space(self.keyring.replica(), self.space);
        secrets.retain(|secret| {
            secret.secret_kind == Some(kind) && allows(Reach::of(self.space, secret), is_cloning)
        });
        secrets
    }

    fn token(&self, url: &str) -> Result<Reply, String> {
        let url = Url::parse(url).map_err(|why| format!("no token: {why}"))?;
        let own = scope::url_of(self.space);
        // A stranger must not read another repository by adding it as a submodule.
        let is_cloning =
            self.is_cloning && own.as_ref().is_some_and(|own| own.same_repository(&url));
        let tokens = self.usable(SecretKind::Token, is_cloning);
        let covering =
            tokens.iter().filter_map(|token| Some((scope::specificity(token, &url)?, token)));
        let Some((_, secret)) = covering.min_by_key(|(length, _)| Reverse(*length)) else {
            let remedy = self.remedy(SecretKind::Token, Some(&url), is_cloning);
            return Err(format!("no token for {url}: {remedy}"));
        };
        let opened = open(self.keyring, secret);
        let password = opened.as_ref().and_then(|value| value.expose_text()).ok_or_else(|| {
            format!(
                "this server cannot open the secret {}: try again, or enter it again",
                secret.name
            )
        })?;
        tracing::debug!(space = %self.space.id(), secret = %secret.id(), %url, "token served");
        let (name, user) = (secret.name.clone(), secret.login.clone());
        Ok(Reply::Token { token: Token { name, user, password: password.to_owned() } })
    }

    fn ssh_keys(&self) -> impl Iterator<Item = (Doc<Secret>, SshKey)> {
        self.usable(SecretKind::SshKey, self.is_cloning).into_iter().filter_map(|secret| {
            let key = SshKey::from_seed(open(self.keyring, &secret)?.expose())?;
            Some((secret, key))
        })
    }

    fn keys(&self) -> Result<Reply, String> {
        let keys = self.ssh_keys().map(|(secret, key)| PublicKey {
            name: secret.name.clone(),
            blob: key.public().into(),
        });
        let keys: Vec<_> = keys.collect();
        if keys.is_empty() {
            let url = scope::url_of(self.space);
            let remedy = self.remedy(SecretKind::SshKey, url.as_ref(), self.is_cloning);
            return Err(format!("no SSH key: {remedy}"));
        }
        Ok(Reply::Keys { keys })
    }

    fn signature(&self, public: &[u8], data: &[u8]) -> Result<Reply, String> {
        let found = self.ssh_keys().find(|(_, key)| key.public() == public);
        let (secret, key) = found.ok_or("this space may not use this SSH key")?;
        let signature =
            key.sign_authentication(data).ok_or("knot's SSH keys only sign users in")?;
        tracing::debug!(space = %self.space.id(), secret = %secret.id(), "SSH sign-in signed");
        Ok(Reply::Signature { signature: signature.into() })
    }

    /// Returns the address with which the space's confined token names a repository for the git gate. It is only for
    /// advice, so case does not count.
    fn gated_address(&self, url: &Url) -> Option<String> {
        let (_, token) = git::admit(self.keyring.replica(), self.space.id()).ok()?;
        let lower = |text: &str| Url::parse(&text.to_ascii_lowercase()).ok();
        let wanted = lower(&url.to_string())?;
        let mut all = token.repositories.keys();
        all.find(|named| lower(named).is_some_and(|named| named.same_repository(&wanted))).cloned()
    }

    /// Returns what the owner must do to get a credential. It does not show which secrets exist.
    fn remedy(&self, kind: SecretKind, url: Option<&Url>, is_cloning: bool) -> String {
        if self.space.confined_to.is_some() && !allows(Reach::of_owner(self.space), is_cloning) {
            return "a confined space that begins at a commit or a pull request gets secrets only for its clone; \
                    create a space from a branch or a tag"
                .to_owned();
        }
        if kind == SecretKind::Token
            && let Some(named) = url.and_then(|url| self.gated_address(url))
        {
            return format!(
                "the git gate adds it outside the space; use git with knot's settings and exactly the address \
                 {named}, on an upgraded home"
            );
        }
        if self.space.confined_to.is_some() {
            return "a confined space gets only the secrets that its token lists; the owner can create a token \
                    with `--repo URL`, which needs an upgraded home, or with `--secret NAME`"
                .to_owned();
        } else if !allows(Reach::of_owner(self.space), is_cloning) {
            return format!(
                "this space may not use its owner's secrets; the owner can choose Allow secrets on \
                 the space's page, or run `knot space consent {}`",
                self.space.name
            );
        }
        let prefix = url.map(Url::parent);
        let mut scope = Vec::from_iter(prefix.as_ref().map(ToString::to_string));
        match scope::url_of(self.space) {
            Some(own) if prefix.is_some_and(|prefix| prefix.covers(&own)) => {}
            Some(own) => scope.push(own.to_string()),
            None => {
                let template = self.keyring.replica().name_of(self.space.template.into());
                scope.push(format!("template:{}", template.unwrap_or_default()));
            }
        }
        format!(
            "this space was given none; add one on the page Git and secrets, or with \
             `knot secret add NAME --kind {kind} --scope {}`",
            scope.join(" --scope ")
        )
    }
}

fn allows(reach: Reach, is_cloning: bool) -> bool {
    reach == Reach::Always || (reach == Reach::ForClone && is_cloning)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[tokio::test]
    async fn a_request_above_the_limit_waits_for_the_next_period() {
        let (rate, space) = (RequestRate::default(), Id::from_uuid(Uuid::from_u128(1)));
        let began = Instant::now() - RATE_PERIOD * 9 / 10;
        assert!((0..MAX_REQUESTS).all(|_| rate.admits(space, began)));
        assert!(rate.wait(space).await);
    }

    #[test]
    fn each_space_has_its_own_limit_in_each_period() {
        let (rate, now) = (RequestRate::default(), Instant::now());
        let [greedy, other] = [1, 2].map(|n| Id::from_uuid(Uuid::from_u128(n)));
        assert!((0..MAX_REQUESTS).all(|_| rate.admits(greedy, now)));
        assert!(!rate.admits(greedy, now + RATE_PERIOD / 2));
        assert!(rate.admits(other, now + RATE_PERIOD / 2));
        assert!(rate.admits(greedy, now + RATE_PERIOD));

        let open: Vec<_> = (0..MAX_CONNECTIONS).map(|_| rate.connect(greedy).unwrap()).collect();
        assert!(rate.connect(greedy).is_none() && rate.connect(other).is_some());
        drop(open);
        assert!(rate.connect(greedy).is_some());
    }
}
