//! The names of images.

/// Returns the host of the registry that an image's name begins with; `None` for the engine's default.
pub fn registry_of(image: &str) -> Option<&str> {
    image
        .split_once('/')
        .map(|(host, _)| host)
        .filter(|host| host.contains(['.', ':']) || *host == "localhost")
}
