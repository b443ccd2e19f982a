//! The gateway's decisions about one connection: who signs in, and where a jump leads.
//!
//! A jump ignores both user names, and identifies the user by the key. The outer connection needs a key too, unless its
//! user name is `+jump`: see `lifetime`.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use futures_util::future::BoxFuture;
use knot_api::ActivityEntry;
use knot_core::clock::Timestamp;
use knot_lasting::Budget;
use knot_server_monitoring::activity::notes::{add_owner, object};
use knot_server_state::{access::Caller, app::App};
use knot_ssh::{Attempt, Endpoint, KEYLESS_JUMP, Login, Permissions, Space, Verdict};
use parking_lot::Mutex;
use russh::{
    keys::{Algorithm, Certificate},
    server::{self, Auth, PublicKeyOffer, VerifiedPublicKey},
};
use tokio::{io::DuplexStream, sync::mpsc};
use tokio_util::task::TaskTracker;

use super::{connector::SpaceConnector, keys, login, rejection::Rejections, streams::Streams};

/// Maximum number of nested jumps.
const MAX_JUMPS: usize = 4;
/// How many jumps of one connection may wait to be served: as many as it has channels.
const JUMP_QUEUE_CAPACITY: usize = 256;
/// Size of the buffer between two nested connections, in bytes each way.
const BUFFER_SIZE: usize = 256 << 10;
/// RSA with SHA-1, which is not accepted.
const WEAK_RSA: Algorithm = Algorithm::Rsa { hash: None };

/// The state that a connection shares with those that are nested in it.
#[derive(Clone)]
pub(super) struct Shared {
    pub(super) app: App,
    pub(super) config: Arc<server::Config>,
    pub(super) tasks: TaskTracker,
    pub(super) budget: Budget,
}

/// The client of a connection.
pub(super) struct Peer {
    /// Address of the client's machine.
    pub(super) address: SocketAddr,
    /// The target space of a jump through another connection.
    pub(super) jumped: Option<String>,
    /// Number of connections that this one is nested in.
    pub(super) depth: usize,
}

/// The user of a connection.
#[derive(Clone)]
pub(super) struct SignedIn {
    pub(super) caller: Caller,
    /// `None` if the login name is that of no space.
    pub(super) connector: Option<SpaceConnector>,
}

/// The nested connections that a client has opened, and that nobody serves yet.
pub(super) type Jumps = mpsc::Receiver<(DuplexStream, Peer)>;

/// The gateway's state of one connection.
pub(super) struct Visitor {
    shared: Shared,
    peer: Peer,
    rejections: Mutex<Rejections>,
    signed_in: Mutex<Option<SignedIn>>,
    jumps: mpsc::Sender<(DuplexStream, Peer)>,
    has_jumps: AtomicBool,
}

impl Endpoint for Visitor {
    fn authenticate(&self, name: &str, attempt: Attempt<'_>) -> Verdict {
        *self.signed_in.lock() = None;
        match attempt {
            Attempt::Keyless if name == KEYLESS_JUMP && self.peer.jumped.is_none() => {
                Verdict::Reply(Auth::Accept)
            }
            Attempt::Keyless => Verdict::Reply(Auth::reject()),
            Attempt::Interactive => Verdict::Reply(self.rejections.lock().interactive()),
            Attempt::Offer(offer) => self.judge_offer(offer),
            Attempt::Key(key) => self.judge_key(name, key),
            Attempt::Certificate(certificate) => self.judge_certificate(name, certificate),
        }
    }

    fn jump<'a>(&'a self, host: &'a str) -> BoxFuture<'a, Option<DuplexStream>> {
        Box::pin(async move { self.nest(host) })
    }
}

impl Visitor {
    pub(super) fn new(shared: Shared, peer: Peer) -> (Arc<Self>, Jumps) {
        let (jumps, receiver) = mpsc::channel(JUMP_QUEUE_CAPACITY);
        let (rejections, signed_in, has_jumps) = Default::default();
        (Arc::new(Self { shared, peer, rejections, signed_in, jumps, has_jumps }), receiver)
    }

    /// Returns the user, if the client's last attempt has signed one in.
    pub(super) fn signed_in(&self) -> Option<SignedIn> {
        self.signed_in.lock().clone()
    }

    /// Whether other connections are nested in this one.
    pub(super) fn has_jumps(&self) -> bool {
        self.has_jumps.load(Relaxed)
    }

    /// A login with a space jumps only to spaces that the user may use. One without has no other hosts, so there the
    /// nested connection explains an unknown name. A client without a login gets one jump, whatever the name.
    fn nest(&self, host: &str) -> Option<DuplexStream> {
        if self.peer.depth >= MAX_JUMPS {
            return None;
        }
        let name = host.strip_suffix(".knot").unwrap_or(host);
        match self.signed_in() {
            Some(SignedIn { caller, connector: Some(_) }) => {
                login::find_space(&self.shared.app, &caller, name).ok()?;
            }
            Some(_) => {}
            None if self.has_jumps.swap(true, Relaxed) => return None,
            None => {}
        }
        self.has_jumps.store(true, Relaxed);
        let (ours, theirs) = tokio::io::duplex(BUFFER_SIZE);
        let peer = Peer { jumped: Some(name.to_owned()), depth: self.peer.depth + 1, ..self.peer };
        self.jumps.try_send((theirs, peer)).ok()?;
        Some(ours)
    }

    /// An unknown key may still belong to a certificate, which an offer does not contain. So if there is any
    /// authority, the gateway asks the client for a signature.
    fn judge_offer(&self, offer: PublicKeyOffer<'_>) -> Verdict {
        if *offer.algorithm == WEAK_RSA {
            return Verdict::Reply(Auth::reject());
        }
        let (app, fingerprint) = (&self.shared.app, keys::fingerprint(offer.public_key.key_data()));
        let known = login::by_key(app, &fingerprint).is_some() || login::any_authority(app);
        if known { Verdict::Reply(Auth::Accept) } else { self.reject_unknown_key() }
    }

    fn judge_key(&self, name: &str, key: VerifiedPublicKey<'_>) -> Verdict {
        if *key.algorithm == WEAK_RSA {
            return Verdict::Reply(Auth::reject());
        }
        match login::by_key(&self.shared.app, &keys::fingerprint(key.public_key.key_data())) {
            Some(caller) => self.sign_in(caller, name, Permissions::ALL),
            None => self.reject_unknown_key(),
        }
    }

    fn judge_certificate(&self, name: &str, certificate: &Certificate) -> Verdict {
        let fingerprint = keys::fingerprint(certificate.signature_key());
        let from = self.peer.address.ip();
        let principals = certificate.valid_principals();
        let checked = keys::check_certificate(certificate, from, Timestamp::now());
        let signed_in = checked.and_then(|permissions| {
            let app = &self.shared.app;
            Ok((login::by_authority(app, &fingerprint, principals, name)?, permissions))
        });
        match signed_in {
            Ok((caller, permissions)) => self.sign_in(caller, name, permissions),
            Err(why) => {
                tracing::info!(%from, id = certificate.key_id(), why, "SSH certificate rejected");
                self.reject_unknown_key()
            }
        }
    }

    fn reject_unknown_key(&self) -> Verdict {
        Verdict::Reply(self.rejections.lock().unknown_key(self.shared.app.is_cut_off()))
    }

    /// Signs a user in. `name` is the user name that the client sent; it names the space.
    fn sign_in(&self, caller: Caller, name: &str, permissions: Permissions) -> Verdict {
        let name = self.peer.jumped.as_deref().unwrap_or(name);
        // The login succeeds anyway: a command can explain the problem, a failed authentication cannot.
        let found = SpaceConnector::find(&self.shared.app, &caller, name);
        let connector = found.as_ref().ok().cloned();
        self.record(&caller, connector.as_ref());
        tracing::info!(user = %caller.user, from = %self.peer.address, name, found = found.is_ok(), "SSH sign-in");
        *self.signed_in.lock() = Some(SignedIn { caller, connector });
        let space = found.map_err(|problem| problem.detail).map(|connector| -> Arc<dyn Space> {
            let (budget, tasks) = (self.shared.budget.clone(), self.shared.tasks.clone());
            Arc::new(Streams { connector, budget, tasks })
        });
        Verdict::SignedIn(Login { space, permissions })
    }

    /// Writes a sign-in to the activity log.
    fn record(&self, caller: &Caller, connector: Option<&SpaceConnector>) {
        let app = &self.shared.app;
        let entered = connector.iter().map(|connector| {
            let id = connector.space();
            let name = app.replica.name_of(id.into()).unwrap_or_default();
            object("space", id.to_string(), &name)
        });
        let mut entry = ActivityEntry {
            action: "sign-in".to_owned(),
            user: Some(object("user", caller.user.to_string(), &caller.name)),
            credential: caller.credential.kind().to_owned(),
            objects: entered.collect(),
            address: self.peer.address.ip().to_canonical().to_string(),
            ..ActivityEntry::default()
        };
        add_owner(&app.replica, &mut entry);
        let log = app.activity.clone();
        self.shared.tasks.spawn(async move { log.record(entry).await });
    }
}
