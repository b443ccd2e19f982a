//! The state that calls share, and the check of the token that precedes them.

use std::{cell::RefCell, collections::HashMap};

use knot_api::{Confinement, routes};
use tokio::sync::{Mutex, OnceCell};

use super::jobs::Jobs;
use crate::{
    client::Client,
    failure::{Exit, Failure},
    lasting::Lasting,
};

/// The last review that was read. Its later parts come from here, so that a push in between cannot shift them.
pub(super) struct Reading {
    pub(super) space: String,
    pub(super) text: String,
}

/// One run of `knot mcp`.
pub(super) struct Session {
    lasting: Result<Lasting, Failure>,
    allows_unconfined: bool,
    /// The limits of the token, once it has passed the check.
    limits: OnceCell<Option<Confinement>>,
    pub(super) jobs: Jobs,
    /// The shell of each space, by the name or id that calls use.
    pub(super) shells: RefCell<HashMap<String, &'static str>>,
    /// Held while a file changes. Models send several edits of one file at once.
    pub(super) writing: Mutex<()>,
    pub(super) review: RefCell<Option<Reading>>,
}

impl Session {
    pub(super) fn new(client: Result<Client, Failure>, allows_unconfined: bool) -> Self {
        let (limits, jobs, shells, writing, review) = Default::default();
        let lasting = client.and_then(|client| Lasting::new(&client));
        Self { lasting, allows_unconfined, limits, jobs, shells, writing, review }
    }

    /// Returns the keeper of the streams of commands.
    pub(super) fn lasting(&self) -> Result<&Lasting, Failure> {
        self.lasting.as_ref().map_err(Failure::clone)
    }

    /// Returns the client and the limits of its token. Repeats the check until the token has passed it.
    pub(super) async fn admit(&self) -> Result<(&Client, Option<&Confinement>), Failure> {
        let client = self.lasting()?.client();
        let limits = self.limits.get_or_try_init(|| self.check(client)).await?;
        Ok((client, limits.as_ref()))
    }

    pub(super) fn is_admitted(&self) -> bool {
        self.limits.initialized()
    }

    async fn check(&self, client: &Client) -> Result<Option<Confinement>, Failure> {
        let limits = match client.get::<Confinement>(&routes::GET_CONFINEMENT.at([])).await {
            Ok(response) => Some(response.value),
            Err(failure) if failure.exit() != Exit::NotFound => return Err(failure),
            Err(_) if self.allows_unconfined => None,
            Err(_) => {
                return Err(Failure::usage(
                    "this token is not confined, so a coding agent could use all your spaces and secrets: set KNOT_TOKEN \
                     to one from `knot token create NAME --confined --template TEMPLATE`, or add --unconfined",
                ));
            }
        };
        client.discover_servers().await;
        Ok(limits)
    }
}
