//! Writes to the activity log of a server that is not running.

use std::error::Error;

use knot_api::ActivityObject;
use knot_core::net::identity::Identity;
use knot_server_monitoring::activity::{self, Log, notes::object};

use super::{Lock, protect};
use crate::{
    config::Config,
    unix_user::{UnixUser, or_server},
};

/// Records what this process has done to a server that is not running. Peers fetch the entry once it runs.
pub async fn record_on_stopped(config: &Config, action: &str, objects: Vec<ActivityObject>) {
    let recorded = async {
        protect(&config.data)?;
        let _lock = Lock::take(&config.data)?;
        let server = Identity::load(&config.data)?.server;
        let log = Log::open(&config.data.join(activity::DATABASE), server, &config.name)?;
        let objects = or_server(objects, object("server", server.to_string(), &config.name));
        log.record(UnixUser::of_this_process().entry(action, objects).await).await;
        Ok::<_, Box<dyn Error + Send + Sync>>(())
    };
    if let Err(error) = recorded.await {
        tracing::warn!(%error, action, "the command is done, but has no entry in the activity log");
    }
}
