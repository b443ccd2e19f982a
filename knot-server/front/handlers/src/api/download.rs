//! Serves the `knot` command. It contains no secret, so no sign-in is required.

use std::path::{Path, PathBuf};

use axum::{
    body::Body,
    extract,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use tokio::fs::File;
use tokio_util::io::ReaderStream;

/// The architectures for which packages have the command, as `uname -m` names them.
const ARCHITECTURES: [&str; 2] = ["x86_64", "aarch64"];
/// The running program, even after an upgrade has replaced its file.
const THIS_PROGRAM: &str = "/proc/self/exe";
/// How many bytes to read at a time.
const CHUNK_SIZE: usize = 64 << 10;

/// `GET /download/knot-linux-ARCHITECTURE`: the `knot` command.
pub async fn command(extract::Path(name): extract::Path<String>) -> Response {
    let program = std::env::current_exe().unwrap_or_default();
    for path in sources(&program, &name) {
        let Ok(file) = File::open(path).await else { continue };
        let Ok(metadata) = file.metadata().await else { continue };
        let headers = [
            (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
            (header::CONTENT_DISPOSITION, "attachment; filename=knot".to_owned()),
            (header::CONTENT_LENGTH, metadata.len().to_string()),
            (header::CACHE_CONTROL, "no-cache".to_owned()),
        ];
        let body = Body::from_stream(ReaderStream::with_capacity(file, CHUNK_SIZE));
        return (headers, body).into_response();
    }
    let own = std::env::consts::ARCH;
    let text = format!(
        "This server has no `knot` command for that system. It has /download/knot-linux-{own}; for \
         others, use a package or build the command from source.\n"
    );
    (StatusCode::NOT_FOUND, text).into_response()
}

/// Returns the files that can be the download of this name, the best first. Packages have the small
/// command; the server's own program acts as the command under the name `knot`.
fn sources(program: &Path, name: &str) -> Vec<PathBuf> {
    let architecture = name.strip_prefix("knot-linux-").unwrap_or_default();
    let prefix = program.ancestors().nth(2).filter(|_| ARCHITECTURES.contains(&architecture));
    let packaged = prefix.map(|prefix| prefix.join("lib/knot").join(name));
    let own = (architecture == std::env::consts::ARCH).then(|| THIS_PROGRAM.into());
    packaged.into_iter().chain(own).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_packaged_command_comes_first_and_no_other_file_is_served() {
        let program = Path::new("/usr/bin/knot-server");
        for architecture in ARCHITECTURES {
            let name = format!("knot-linux-{architecture}");
            let mut expected = vec![Path::new("/usr/lib/knot").join(&name)];
            expected.extend((architecture == std::env::consts::ARCH).then(|| THIS_PROGRAM.into()));
            assert_eq!(sources(program, &name), expected);
        }
        for name in ["", "knot", "x86_64", "../../etc/passwd", "knot-linux-x86_64/../x"] {
            assert!(sources(program, name).is_empty(), "{name}");
        }
    }
}
