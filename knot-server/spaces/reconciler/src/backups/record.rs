//! Changes this server's record about the backups of a space.

use knot_core::{
    id::Id,
    model::{Space, SpaceBackups},
    replica::UnreadableRecord,
};

use crate::{context::Context, failure::Failure};

pub(super) async fn change<T>(
    context: &Context,
    space: Id<Space>,
    update: impl FnOnce(&mut SpaceBackups) -> T,
) -> Result<T, Failure> {
    let subject = SpaceBackups::subject(space);
    let _guard = context.volumes.lock().await;
    let before: SpaceBackups = match context.replica.try_record(subject, context.me) {
        Err(newer @ UnreadableRecord::Unknown) => return Err(newer.into()),
        record => record.ok().flatten().unwrap_or_default(),
    };
    let mut record = before.clone();
    let result = update(&mut record);
    if record != before {
        context.replica.publish_record(subject, &record).await?;
    }
    Ok(result)
}
