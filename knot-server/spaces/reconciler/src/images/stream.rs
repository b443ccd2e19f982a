//! The stream in which one server gets an image from another: a request, a reply, and the archive's bytes.

use std::{
    io,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use knot_core::{
    id::ServerId,
    net::Net,
    wire::{MAX_UNAUTHENTICATED_FRAME, read_frame, write_frame},
    with_causes,
};
use knot_engine::{Cargo, Error, ImageArchive};
use knot_facts::failure::Failure;
use quinn::SendStream;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::{
    context::Context,
    files::{BUFFER, shorten},
};

/// How long a server may take to look for an image.
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the archive may stand still. An engine may write all of it to disk before it sends a byte.
const STALL_TIMEOUT: Duration = Duration::from_secs(20 * 60);

/// The request for an image on another server's engine.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ImageRequest {
    pub(super) platform: String,
    /// That of the engine which is going to run the image.
    pub(super) architecture: Option<String>,
    pub(super) image: Cargo,
}

/// The first frame of the stream. The server's own type for queries of peers has the same variant.
#[derive(Serialize)]
enum PeerQuery {
    Image { request: ImageRequest },
}

#[derive(Serialize, Deserialize)]
enum Reply {
    Follows,
    Absent,
    Failed(String),
}

/// Asks a server for an image. Returns `None` if it has none to give.
pub(super) async fn request(
    net: &Net,
    server: ServerId,
    request: ImageRequest,
) -> Result<Option<ImageArchive>, Failure> {
    let (mut send, mut receive) = net.open_app_stream(server).await?;
    let reply = timeout(REPLY_TIMEOUT, async {
        write_frame(&mut send, &PeerQuery::Image { request }, MAX_UNAUTHENTICATED_FRAME).await?;
        read_frame(&mut receive, MAX_UNAUTHENTICATED_FRAME).await
    });
    match reply.await.map_err(|_| Failure("it does not respond".to_owned()))?? {
        Some(Reply::Follows) => {}
        Some(Reply::Absent) => return Ok(None),
        None => return Err(Failure("it has closed the stream".to_owned())),
        Some(Reply::Failed(why)) => return Err(Failure(why)),
    }
    // An engine refuses an archive that ends early.
    let chunks = stream::try_unfold(receive, |mut receive| async move {
        let chunk = timeout(STALL_TIMEOUT, receive.read_chunk(BUFFER, true)).await??;
        Ok::<_, io::Error>(chunk.map(|chunk| (chunk.bytes, receive)))
    });
    Ok(Some(chunks.boxed()))
}

/// Gives an archive to an engine. If the archive breaks off, that is the cause, whatever the engine then reports.
pub(super) async fn receive<F: Future<Output = Result<(), Error>>>(
    archive: ImageArchive,
    import: impl FnOnce(ImageArchive) -> F,
) -> Result<(), Failure> {
    let broken = Arc::new(OnceLock::<String>::new());
    let noted = Arc::clone(&broken);
    let archive = archive.inspect_err(move |error| {
        noted.get_or_init(|| with_causes(error));
    });
    import(archive.boxed()).await.map_err(|error| match broken.get() {
        Some(why) => Failure(format!("that server stopped sending it: {why}")),
        None => error.into(),
    })
}

/// Answers a request.
pub(crate) async fn serve(
    context: &Context,
    request: &ImageRequest,
    send: &mut SendStream,
) -> io::Result<()> {
    let (reply, archive) = match export(context, request).await {
        Ok(Some(archive)) => (Reply::Follows, Some(archive)),
        Ok(None) => (Reply::Absent, None),
        Err(Failure(why)) => (Reply::Failed(shorten(&why)), None),
    };
    write_frame(send, &reply, MAX_UNAUTHENTICATED_FRAME).await.map_err(io::Error::other)?;
    let Some(archive) = archive else { return Ok(()) };
    // Terminals and documents on the same connection go first.
    send.set_priority(-1).ok();
    pass_on(archive, send).await.inspect_err(|error| {
        tracing::warn!(%error, "sending an image failed");
        // After an ordinary end of the stream, the receiver would blame its engine.
        send.reset(0_u32.into()).ok();
    })
}

async fn export(
    context: &Context,
    request: &ImageRequest,
) -> Result<Option<ImageArchive>, Failure> {
    let driver = context.engines.driver(request.platform.parse()?);
    let Some(shipping) = driver.and_then(|driver| driver.images()?.shipping()) else {
        return Ok(None);
    };
    if shipping.architecture().await? != request.architecture {
        return Ok(None);
    }
    Ok(shipping.export(&request.image).await?)
}

async fn pass_on(mut archive: ImageArchive, send: &mut SendStream) -> io::Result<()> {
    while let Some(chunk) = timeout(STALL_TIMEOUT, archive.try_next()).await?? {
        timeout(STALL_TIMEOUT, send.write_chunk(chunk)).await??;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use knot_engine::Platform;

    use super::*;

    async fn failure_of(archive: ImageArchive) -> String {
        let import = |archive: ImageArchive| async move {
            archive.count().await;
            Err(Error::Unreachable { platform: Platform::Docker, cause: "no reply".to_owned() })
        };
        receive(archive, import).await.unwrap_err().0
    }

    #[tokio::test]
    async fn the_engine_is_blamed_only_if_the_archive_has_not_broken_off() {
        let broken = stream::iter([Err(io::Error::other("connection lost"))]);
        let why = failure_of(broken.boxed()).await;
        assert_eq!(why, "that server stopped sending it: connection lost");
        let why = failure_of(stream::empty().boxed()).await;
        assert!(why.starts_with("docker does not respond"), "{why}");
    }
}
