//! `knot-server restore --as-of`: checks the time, asks the operator, and goes back to it.

use knot_backups::cuts::{Kit, Series, Source, read::heads_at, retention::pinned};
use knot_core::{clock::Timestamp, file, wire};
use knot_server_rules::undo::{RewindOptions, Rewound};

use super::{Error, Operator, scratch::Scratch};
use crate::{
    config::Config,
    control::{DataReply, DataRequest},
    data,
};

/// A request to go back to a time.
#[derive(Clone, Copy, Debug)]
pub(super) struct AsOf {
    pub(super) time: Timestamp,
    pub(super) options: RewindOptions,
}

impl AsOf {
    /// Returns an error if the time is probably mistyped.
    ///
    /// The histories of documents reach back further than the backups. So a time before the oldest
    /// backup is refused only for deletions, because some are permanent.
    pub(super) async fn check(self, kit: &Kit, source: &Source) -> Result<(), Error> {
        let time = self.time;
        if let Some(created) = creation(kit).filter(|created| time < *created) {
            return Err(Error::BeforeCluster { time, created });
        }
        if !self.options.delete_newer {
            return Ok(());
        }
        let all = Series::list(source).await?;
        match all.iter().find(|series| series.manifest.is_some()).map(|series| series.id.time) {
            Some(oldest) if time < oldest => Err(Error::BeforeBackups { time, oldest }),
            _ => Ok(()),
        }
    }

    /// Goes back to the time on the server of `config`, if the operator agrees.
    pub(super) async fn rewind(
        self,
        config: &Config,
        scratch: &Scratch,
        source: &Source,
        operator: Operator<'_>,
    ) -> Result<Rewound, Error> {
        let Self { time, options: RewindOptions { dry_run, delete_newer } } = self;
        (operator.progress)(&format!("Going back to {time}"));
        let heads = pinned(&source.bucket, heads_at(source, time)).await?;
        let path = scratch.config.data.join("heads");
        file::replace(&path, &wire::encode(&heads).map_err(Error::step)?)
            .map_err(Error::file(&path))?;
        let request = |dry_run| DataRequest::Rewind {
            time,
            heads: Some(path.clone()),
            dry_run,
            delete_newer,
        };
        if let Some(agrees) = operator.agrees.filter(|_| !dry_run) {
            let preview = send(config, request(true)).await?;
            if preview.changes_anything() && !agrees(&preview) {
                return Err(Error::Cancelled);
            }
        }
        send(config, request(dry_run)).await
    }
}

async fn send(config: &Config, request: DataRequest) -> Result<Rewound, Error> {
    match data::run(config, request).await.map_err(Error::Step)? {
        DataReply::Rewound(rewound) => Ok(rewound),
        _ => Err(Error::Step("the server sent an unexpected reply: is it another version?".into())),
    }
}

/// Returns when the cluster was created, which is part of its id.
fn creation(kit: &Kit) -> Option<Timestamp> {
    let (seconds, _) = kit.cluster.get_timestamp()?.to_unix();
    Some(Timestamp(i64::try_from(seconds).ok()?.checked_mul(1_000)?))
}
