//! Reaches members: their addresses, a connection to one, and the search for one that is not cut off.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use quinn::{Connection, Endpoint, RecvStream, SendStream};
use rand::{RngExt as _, rngs::StdRng, seq::SliceRandom as _};
use rustls::pki_types::CertificateDer;
use tokio::{
    sync::Mutex,
    time::{sleep, timeout},
};

use super::{database::State, holdings::Holdings, round::Turn};
use crate::{
    backoff::Backoff,
    id::Kind,
    net::{
        KeyPair, liveness,
        observers::{ALPN, Refusal},
        reach::{self, Unreached},
        tls::{self, Accept, KeyStatus},
    },
    sync::observing::{Hello, MAX_MEMBER_FRAME, MAX_OBSERVER_FRAME, Update},
    wire,
};

/// The delays before each search for a better member. The first one lets a short pause pass.
const SEARCH_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));
/// How long a member that is only asked for its state may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Dialler {
    pub(super) holdings: Arc<Mutex<Holdings>>,
    pub(super) endpoint: Endpoint,
    pub(super) key: KeyPair,
    pub(super) certificate: CertificateDer<'static>,
    /// The kinds of live entries to ask for.
    pub(super) live: BTreeSet<Kind>,
    /// See [`Hello::fields`].
    pub(super) fields: Vec<String>,
}

impl Dialler {
    /// Returns all known addresses in random order, which spreads the observers over the members.
    pub(super) async fn addresses(&self, rng: &mut StdRng) -> Vec<(Turn, String)> {
        let holdings = self.holdings.lock().await;
        let State { ticket, members, is_new_ticket, .. } = holdings.state();
        let all = BTreeSet::from_iter(members.addresses.values().chain(&ticket.addresses));
        let with_turn = |address: &String| {
            let is_current = *is_new_ticket || members.addresses.values().any(|one| one == address);
            (if is_current { Turn::Member } else { Turn::Former }, address.clone())
        };
        let mut all = Vec::from_iter(all.into_iter().map(with_turn));
        all.shuffle(rng);
        all
    }

    pub(super) async fn connect(&self, address: &str) -> Result<Connection, Refusal> {
        let accept = accepted(self.holdings.lock().await.state());
        let config = tls::client_config(&self.key, vec![self.certificate.clone()], accept, ALPN);
        let config = config.map_err(unavailable)?;
        reach::dial(&self.endpoint, &config, address).await.map_err(|error| match error {
            Unreached::Stranger(error) => error.into(),
            error => unavailable(error),
        })
    }

    /// Opens the stream, and sends the request.
    pub(super) async fn greet(
        &self,
        connection: &Connection,
    ) -> Result<(SendStream, RecvStream), Refusal> {
        let (mut send, receive) = connection.open_bi().await?;
        let kinds = self.holdings.lock().await.declared().clone();
        let (live, fields) = (self.live.clone(), self.fields.clone());
        let hello = Hello { kinds, live, fields, patches: true, hashes: true };
        wire::write_frame(&mut send, &hello, MAX_OBSERVER_FRAME).await.map_err(unavailable)?;
        Ok((send, receive))
    }

    /// Asks the members at other addresses than `current` until one is in touch with its cluster. Returns its
    /// address. Fails only if one knows that the ticket was revoked.
    pub(super) async fn search(&self, current: &str, rng: &mut StdRng) -> Result<String, Refusal> {
        let mut backoff = SEARCH_BACKOFF;
        loop {
            let delay = backoff.next_delay().mul_f64(0.5 + rng.random::<f64>() / 2.0);
            sleep(delay).await;
            let mut others = self.addresses(rng).await;
            others.retain(|(_, address)| address != current);
            others.sort_by_key(|(turn, _)| *turn);
            for (_, address) in others {
                match self.is_in_touch(&address).await {
                    Ok(true) => return Ok(address),
                    Err(Refusal::Revoked) => return Err(Refusal::Revoked),
                    Ok(false) | Err(_) => {}
                }
            }
        }
    }

    async fn is_in_touch(&self, address: &str) -> Result<bool, Refusal> {
        let connection = self.connect(address).await?;
        let ask = async {
            let (_send, mut receive) = self.greet(&connection).await?;
            let first = timeout(ANSWER_TIMEOUT, wire::read_frame(&mut receive, MAX_MEMBER_FRAME));
            let first = first.await.map_err(|_| no_reply())?.map_err(unavailable)?;
            Ok(matches!(first, Some(Update::Members { cut_off: None, .. })))
        };
        use_and_close(&connection, ask).await
    }
}

/// Runs an exchange unless the member falls silent. If the member has closed the connection, its reason is the error.
pub(super) async fn use_and_close<T>(
    connection: &Connection,
    exchange: impl Future<Output = Result<T, Refusal>>,
) -> Result<T, Refusal> {
    let ended = tokio::select! {
        biased;
        ended = exchange => ended,
        () = liveness::silence(connection) => Err(no_reply()),
    };
    let ended = ended.map_err(|refusal| connection.close_reason().map_or(refusal, Refusal::from));
    connection.close(0_u32.into(), b"");
    ended
}

/// Returns the servers that the observer trusts. A removed server still has the CA's key, so the CA
/// counts only until a member has named the members' keys.
fn accepted(state: &State) -> Accept {
    if state.is_new_ticket {
        return Accept::SignedBy(state.ticket.authority);
    }
    let keys = state.members.keys.clone();
    Accept::Known(Arc::new(move |key| match keys.contains_key(key) {
        true => KeyStatus::Accepted,
        false => KeyStatus::Unknown,
    }))
}

pub(super) fn unavailable(reason: impl ToString) -> Refusal {
    Refusal::Unavailable(reason.to_string())
}

pub(super) fn no_reply() -> Refusal {
    unavailable(
        "no reply on an open connection; check that the member runs, and that UDP reaches it",
    )
}
