//! Gives each `VOLUME` of an image a volume of the space. The engine's own would end with the container.

use std::collections::BTreeMap;

use knot_core::model::is_path;
pub(super) use knot_devcontainer::DOCKER_STORAGE;
use sha2::{Digest as _, Sha256};

/// Maximum number of such volumes for one container.
pub(super) const MAX_VOLUMES: usize = 16;
/// Maximum length of the part of a name that is for users.
const MAX_HINT_LEN: usize = 48;

/// Returns the mount points by volume name, for the paths that have no other mount. `service` is empty for
/// the space itself.
pub(super) fn of(
    service: &str,
    paths: &[String],
    is_taken: impl Fn(&str) -> bool,
) -> BTreeMap<String, String> {
    let paths = paths.iter().map(|path| knot_input::path::normal(&format!("/{path}")));
    let free = paths.filter(|path| is_path(path) && !is_system(path) && !is_taken(path));
    free.map(|path| (name(service, &path), path)).collect()
}

/// Returns whether nothing of a space can be mounted at a path.
pub(super) fn is_system(path: &str) -> bool {
    ["/.knot", "/dev", "/proc", "/sys"]
        .iter()
        .any(|top| std::path::Path::new(path).starts_with(top))
}

/// Returns whether a path is the storage of Docker inside a space.
pub(super) fn is_cache(path: &str) -> bool {
    [DOCKER_STORAGE, "/var/lib/containerd"].contains(&path)
}

/// Existing volumes have these names, so they can never change.
fn name(service: &str, path: &str) -> String {
    let hash = Sha256::digest(format!("{service}\0{path}"));
    let digits = hex::encode(hash.split_at(4).0);
    let words = [service, path]
        .into_iter()
        .flat_map(|part| part.split(|c: char| !c.is_ascii_alphanumeric()));
    let hint: String = words.filter(|word| !word.is_empty()).flat_map(|word| ["-", word]).collect();
    format!(
        "image{}-{digits}",
        format!("{hint:.MAX_HINT_LEN$}").trim_end_matches('-').to_ascii_lowercase()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_free_path_gets_a_valid_name_of_its_own() {
        let long = format!("/{}", "Long_".repeat(30));
        let paths =
            ["/var/lib/db/", "data", "/a-b", "/a/b", "/sys/fs/cgroup", "/", "/taken", &long];
        let volumes = of("db", &paths.map(str::to_owned), |path| path == "/taken");
        let mut kept = Vec::from_iter(volumes.values());
        kept.sort();
        assert_eq!(kept, [&long, "/a-b", "/a/b", "/data", "/var/lib/db"]);
        assert!(volumes.keys().all(|name| name.len() <= 63));
        assert!(name("db", "/var/lib/db").starts_with("image-db-var-lib-db-"));
        assert_ne!(name("db", "/data"), name("", "/db/data"));
    }
}
