//! Compresses pages, static files and JSON with gzip. Streams pass through unchanged, so no
//! compressor waits for a slow client.

use std::{collections::HashMap, io::Write as _, ops::RangeInclusive, sync::Arc};

use axum::{
    body::{Body, Bytes, HttpBody as _, to_bytes},
    extract::Request,
    http::{HeaderMap, HeaderValue, Method, header},
    response::{IntoResponse as _, Response},
};
use flate2::{Compression, write::GzEncoder};
use knot_server_state::problem::Problem;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::{
    html::{asset, static_url},
    steps::Next,
};

/// The sizes in bytes for which compression is worth its time.
const SIZES: RangeInclusive<u64> = 512..=16 << 20;
/// Maximum number of responses that are compressed at the same time.
const MAX_PARALLEL: usize = 4;
const TYPES: [&str; 3] = ["text/", "application/json", "image/svg+xml"];

/// The state of [`compress`].
pub struct Compressor {
    permits: Arc<Semaphore>,
    /// This release's static files, compressed, by name.
    files: Mutex<HashMap<String, Bytes>>,
}

impl Default for Compressor {
    fn default() -> Self {
        Self { permits: Arc::new(Semaphore::new(MAX_PARALLEL)), files: Mutex::default() }
    }
}

impl Compressor {
    async fn pack(&self, path: &str, body: Body) -> Option<Bytes> {
        let file = path.strip_prefix(&static_url("")).filter(|name| asset(name).is_some());
        if let Some(packed) = file.and_then(|name| self.files.lock().get(name).cloned()) {
            return Some(packed);
        }
        let plain = to_bytes(body, usize::MAX).await.ok()?;
        let level = if file.is_some() { Compression::best() } else { Compression::new(5) };
        let permit = Arc::clone(&self.permits).acquire_owned().await.ok()?;
        let work = tokio::task::spawn_blocking(move || {
            let (_permit, mut encoder) = (permit, GzEncoder::new(Vec::new(), level));
            encoder.write_all(&plain).and_then(|()| encoder.finish())
        });
        let packed = Bytes::from(work.await.ok()?.ok()?);
        self.files.lock().extend(file.map(|name| (name.to_owned(), packed.clone())));
        Some(packed)
    }
}

/// Compresses the response if the client accepts that.
pub async fn compress(compressor: &Compressor, request: Request, next: impl Next) -> Response {
    let is_wanted = request.method() == Method::GET && wants_gzip(request.headers());
    let uri = request.uri().clone();
    let (mut parts, body) = next.run(request).await.into_parts();
    let is_text = TYPES.iter().any(|kind| text(&parts.headers, "content-type").starts_with(kind));
    let is_suitable = is_text && body.size_hint().exact().is_some_and(|size| SIZES.contains(&size));
    if is_suitable {
        parts.headers.append(header::VARY, header::ACCEPT_ENCODING.into());
    }
    if !(is_suitable && is_wanted) {
        return Response::from_parts(parts, body);
    }
    let Some(packed) = compressor.pack(uri.path(), body).await else {
        return Problem::internal().into_response();
    };
    parts.headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    parts.headers.insert(header::CONTENT_LENGTH, packed.len().into());
    Response::from_parts(parts, packed.into())
}

/// Requests that another site has caused get no compression. That site could put guesses into the
/// query, and learn the rest of the page from the size of the response.
fn wants_gzip(headers: &HeaderMap) -> bool {
    let is_gzip = |offer: &str| {
        let (name, weight) = offer.split_once(';').unwrap_or((offer, ""));
        name.trim() == "gzip" && weight.trim().trim_start_matches("q=").parse() != Ok(0.0)
    };
    !matches!(text(headers, "sec-fetch-site"), "cross-site" | "same-site")
        && text(headers, "accept-encoding").split(',').any(is_gzip)
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gzip_needs_an_offer_that_no_other_site_has_caused() {
        for (offer, site, expected) in [
            ("br, gzip", "same-origin", true),
            ("gzip; q=0.5", "", true),
            ("gzip;q=0", "none", false),
            ("br", "none", false),
            ("gzip", "same-site", false),
        ] {
            let pairs = [("accept-encoding", offer), ("sec-fetch-site", site)];
            let pairs = pairs.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
            assert_eq!(wants_gzip(&pairs.into_iter().collect()), expected, "{offer}, {site}");
        }
    }
}
