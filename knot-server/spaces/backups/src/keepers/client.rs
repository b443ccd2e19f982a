//! Sends the requests about one repository to its keeper.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use knot_core::{
    id::{Id, ServerId},
    model::{RestoreNumber, Server},
    replica::Replica,
};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite, duplex};

use super::{
    allowance::Allowance,
    error::{Error, Fault},
    keeper::Keeper,
    messages::{self, MAX_BODY, Operation, Reply, Request, SILENCE, State, within},
    names::Name,
};

/// How long a keeper may take to read a whole repository.
const SCAN_TIMEOUT: Duration = Duration::from_secs(60 * 60);
/// The buffer between a server and its own keeper, in bytes.
const OWN_BUFFER: usize = 1 << 20;

/// A stream whose other end goes to [`Keeper::answer`]. Dropping it must end it.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// The connections of a server to the keepers of other servers.
pub trait Transport: Send + Sync {
    /// Opens a stream for one request, which will send an object of `upload` bytes.
    fn open(&self, keeper: ServerId, upload: u64) -> BoxFuture<'_, io::Result<Box<dyn Stream>>>;
}

/// A server's access to all keepers, including its own.
#[derive(Clone)]
pub(crate) struct Access {
    pub(crate) own: Keeper,
    pub(crate) restore: RestoreNumber,
    pub(crate) transport: Arc<dyn Transport>,
}

/// The access to one repository.
#[derive(Clone)]
pub(crate) struct Client {
    access: Access,
    keeper: ServerId,
    pub(super) keeper_name: String,
    pub(crate) repository: String,
    epoch: Option<u64>,
    is_freeing: bool,
    /// The limit for new objects.
    pub(super) allowance: Option<Allowance>,
    _hold: Option<Arc<Mutex<Box<dyn Stream>>>>,
}

impl Client {
    pub(crate) fn new(access: Access, replica: &Replica, name: &Name) -> Self {
        let id = Id::<Server>::from_uuid(name.keeper.0);
        let server = replica.get(id).or_else(|| replica.deleted(id));
        Self {
            access,
            keeper: name.keeper,
            keeper_name: server.map_or_else(|| name.keeper.to_string(), |one| one.name.clone()),
            repository: name.to_string(),
            epoch: None,
            is_freeing: false,
            allowance: None,
            _hold: None,
        }
    }

    /// Returns a client whose requests fail once the keeper may have another disk than in `state`.
    pub(crate) fn relying_on(&self, state: State) -> Self {
        Self { epoch: Some(state.epoch), ..self.clone() }
    }

    /// Returns a client that can prune on a full keeper.
    pub(crate) fn freeing(self) -> Self {
        Self { is_freeing: true, ..self }
    }

    /// Returns a client for one backup.
    pub(crate) fn within(self, allowance: Allowance) -> Self {
        Self { allowance: Some(allowance), ..self }
    }

    /// Returns a client that prevents pruning, until its last clone is dropped.
    pub(crate) async fn holding(self) -> Result<Self, Error> {
        let (_, stream) =
            self.exchange(Operation::Hold, &[]).await.map_err(|fault| self.error(fault))?;
        Ok(Self { _hold: Some(Arc::new(Mutex::new(stream))), ..self })
    }

    pub(crate) fn error(&self, fault: Fault) -> Error {
        Error::Keeper { name: self.keeper_name.clone(), fault }
    }

    pub(crate) async fn ask<T: DeserializeOwned>(&self, operation: Operation) -> Result<T, Error> {
        self.query(operation).await.map_err(|fault| self.error(fault))
    }

    pub(super) async fn query<T: DeserializeOwned>(
        &self,
        operation: Operation,
    ) -> Result<T, Fault> {
        serde_json::from_slice(&self.send(operation, &[]).await?).map_err(|_| Fault::Invalid)
    }

    /// Returns the body of the reply.
    pub(super) async fn send(&self, operation: Operation, content: &[u8]) -> Result<Bytes, Fault> {
        self.exchange(operation, content).await.map(|(body, _)| body)
    }

    async fn exchange(
        &self,
        operation: Operation,
        content: &[u8],
    ) -> Result<(Bytes, Box<dyn Stream>), Fault> {
        let limit = if matches!(operation, Operation::FindRotten) { SCAN_TIMEOUT } else { SILENCE };
        let request = Request {
            repository: self.repository.clone(),
            restore: self.access.restore,
            epoch: self.epoch,
            is_freeing: self.is_freeing,
            operation,
        };
        let mut stream = self.open(content.len() as u64).await?;
        messages::send(&mut stream, &request, content).await?;
        let limit = limit + messages::drain_time(content);
        let reply: Reply = messages::receive(&mut stream, limit).await?;
        Ok((messages::receive_body(&mut stream, reply?).await?, stream))
    }

    async fn open(&self, upload: u64) -> Result<Box<dyn Stream>, Fault> {
        if upload > MAX_BODY {
            return Err(Fault::Invalid);
        }
        if self.keeper != self.access.own.id() {
            return within(SILENCE, self.access.transport.open(self.keeper, upload)).await;
        }
        let (own, (near, far)) = (self.access.own.clone(), duplex(OWN_BUFFER));
        tokio::spawn(async move { own.answer(own.id(), far).await });
        Ok(Box::new(near))
    }
}
