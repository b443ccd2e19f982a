//! Asks the agents of running spaces whether anything can have written a file.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use knot_backups::keepers::{self, Mode};
use knot_core::{agent::files::Pulse, id::Id, model::Space};
use tokio::time::timeout;

use crate::{context::Context, files};

/// How often the agents are asked. With [`TIMEOUT`], this must fit into the lag that `currency` allows for still spaces.
pub(super) const INTERVAL: Duration = Duration::from_secs(15);
const TIMEOUT: Duration = Duration::from_secs(5);

/// The pulse of each space; `None` if its agent does not answer, and with a backup store.
pub(super) type Pulses = Vec<(Id<Space>, Option<Pulse>)>;

/// Asks all agents at once, so that an idle server wakes rarely.
pub(super) async fn take(context: Arc<Context>, spaces: Vec<Id<Space>>) -> Pulses {
    join_all(spaces.into_iter().map(|space| ask(&context, space))).await
}

async fn ask(context: &Context, space: Id<Space>) -> (Id<Space>, Option<Pulse>) {
    // The goal for a store's lost work (RPO) holds for idle spaces too.
    if keepers::mode(&context.replica) == Mode::Store {
        return (space, None);
    }
    (space, timeout(TIMEOUT, files::pulse(context, space)).await.ok().and_then(Result::ok))
}
