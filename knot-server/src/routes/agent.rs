//! Serves the agent's archive to machines that download it themselves. It contains no secret, so no
//! sign-in is required.

use axum::{
    extract::Path,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use knot_drivers::Archive;

/// `GET /agent/<hash>.tar.gz`: this server's agent with that hash, or 404.
pub(crate) async fn archive(Path(file): Path<String>) -> Response {
    // The first call compresses the archives, which takes a while.
    let find = move || {
        let mut all = Archive::own().into_iter().chain(Archive::others());
        all.find(|archive| archive.path().ends_with(&format!("/{file}")))
    };
    match tokio::task::spawn_blocking(find).await.ok().flatten() {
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
