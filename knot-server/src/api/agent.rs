//! Serves the agent's archive to machines that download it themselves. It contains no secret, so no
//! sign-in is required.

use axum::{
    extract::Path,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use knot_spaces::drivers::Archive;

/// `GET /agent/<hash>.tar.gz`: this server's agent, or 404 if its hash is a different one.
pub(crate) async fn archive(Path(file): Path<String>) -> Response {
    // The first call compresses the archive, which takes a while.
    let own = tokio::task::spawn_blocking(Archive::own).await.ok().flatten();
    match own.filter(|archive| archive.path().ends_with(&format!("/{file}"))) {
        Some(archive) => (
            [
                (header::CONTENT_TYPE, "application/gzip"),
                (header::CACHE_CONTROL, "public, max-age=31536000, immutable"),
            ],
            archive.bytes(),
        )
            .into_response(),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}
