//! Copies the files of Git LFS that fetched commits add. The git host lacks those that the space has not pushed.
//!
//! A file enters the clone's storage only if its content has the hash that its pointer names.

use std::{
    collections::BTreeMap,
    fs::{self, File, Permissions},
    io::{self, Read as _},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use knot_api::counted;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::clone::{MAX_LISTING, Repository};

/// The number of blobs that one command searches for pointers.
const BATCH: usize = 1_000;
/// Maximum number of files that a warning names.
const MAX_NAMED: usize = 3;

/// Gets the files that a commit and its history add, and that a repository lacks. `copy` copies entries of the
/// space's `.git` into a directory, and skips those that do not exist.
///
/// # Errors
/// Files are left out. The message names them.
pub(super) async fn fetch(
    repository: &Repository,
    commit: &str,
    copy: impl AsyncFnOnce(&[String], &Path) -> Result<(), String>,
) -> Result<(), String> {
    let unknown = |cause: String| format!("cannot check {commit} for files of Git LFS: {cause}");
    let mut missing = pointers(repository, commit).await.map_err(unknown)?;
    let storage = storage(repository).await.map_err(unknown)?;
    missing.retain(|hash, _| !storage.join(place(hash)).exists());
    if missing.is_empty() {
        return Ok(());
    }
    let entries = Vec::from_iter(missing.keys().map(|hash| format!("lfs/{}", place(hash))));
    let arrivals = storage.join(format!("tmp/knot-fetch-{}", Uuid::new_v4()));
    let mut cause = match fs::create_dir_all(&arrivals) {
        Ok(()) => copy(&entries, &arrivals).await.err(),
        Err(error) => Some(format!("cannot create {}: {error}", arrivals.display())),
    };
    missing.retain(|hash, _| match admit(&arrivals.join(hash), hash, &storage) {
        Ok(is_stored) => !is_stored,
        Err(error) => {
            cause = Some(format!("cannot add a file to {}: {error}", storage.display()));
            true
        }
    });
    // Git LFS removes old temporary files itself.
    fs::remove_dir_all(&arrivals).ok();
    if missing.is_empty() {
        return Ok(());
    }
    let mut names = Vec::from_iter(missing.values().take(MAX_NAMED).map(String::as_str));
    names.extend((missing.len() > MAX_NAMED).then_some("…"));
    Err(format!(
        "{commit} arrives without {} of Git LFS ({}): {}; if the git host has none either, a merge fails: run \
         `git lfs push --all origin` in the space, or have the files committed again",
        counted(missing.len(), "file"),
        names.join(", "),
        cause.as_deref().unwrap_or("the space has no intact copy"),
    ))
}

/// Returns the path for each hash in the pointers that neither the checkout nor a remote has in its history.
async fn pointers(
    repository: &Repository,
    commit: &str,
) -> Result<BTreeMap<String, String>, String> {
    let list = [
        "rev-list",
        "--objects",
        "--ignore-missing",
        "--filter=combine:blob:limit=1024+object:type=blob",
        "--filter-provided-objects",
        commit,
        "--not",
        "HEAD",
        "--remotes",
        "--",
    ];
    let listed = repository.git_within(MAX_LISTING, &list).await?;
    let paths = BTreeMap::from_iter(listed.lines().filter_map(|line| line.split_once(' ')));
    let (blobs, mut found) = (Vec::from_iter(paths.keys().copied()), BTreeMap::new());
    for batch in blobs.chunks(BATCH) {
        let mut search = vec!["grep", "--no-color", "--no-line-number", "--no-column", "-zIE"];
        search.extend(["--all-match", "-e", "^version https://git-lfs"]);
        search.extend(["-e", "^oid sha256:[0-9a-f]{64}$"]);
        search.extend_from_slice(batch);
        search.push("--");
        let lines = match repository.git_within(MAX_LISTING, &search).await {
            // Nothing matches.
            Err(cause) if cause.is_empty() => continue,
            lines => lines?,
        };
        for (blob, hash) in lines.lines().filter_map(|line| line.split_once("\0oid sha256:")) {
            if let Some(path) = paths.get(blob)
                && hash.len() == 64
                && hash.bytes().all(|byte| byte.is_ascii_hexdigit())
            {
                found.insert(hash.to_owned(), (*path).to_owned());
            }
        }
    }
    Ok(found)
}

/// Returns the directory in which Git LFS stores the files of a repository.
async fn storage(repository: &Repository) -> Result<PathBuf, String> {
    let own = repository.git(&["rev-parse", "--path-format=absolute", "--git-common-dir"]).await?;
    let below = repository.git(&["config", "--default", "lfs", "lfs.storage"]).await?;
    Ok(Path::new(own.trim_end_matches('\n')).join(below.trim_end_matches('\n')))
}

/// Returns the path of a file in a storage.
fn place(hash: &str) -> String {
    let [first, second] = [0..2, 2..4].map(|digits| hash.get(digits).unwrap_or_default());
    format!("objects/{first}/{second}/{hash}")
}

/// Moves a file into the storage if it exists and has this hash. Returns whether it has done so.
fn admit(path: &Path, hash: &str, storage: &Path) -> io::Result<bool> {
    if !path.is_file() {
        return Ok(false);
    }
    // The space has chosen its mode.
    fs::set_permissions(path, Permissions::from_mode(0o644))?;
    let (mut file, mut digest) = (File::open(path)?, Sha256::new());
    let mut buffer = vec![0; 64 << 10];
    while let length @ 1.. = file.read(&mut buffer)? {
        digest.update(buffer.get(..length).unwrap_or_default());
    }
    if hex::encode(digest.finalize()) != hash {
        return Ok(false);
    }
    let target = storage.join(place(hash));
    fs::create_dir_all(target.parent().unwrap_or(storage))?;
    fs::rename(path, target)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCENE: &str = r#"git init -q space; cd space
        add() {
            hash=$(echo "$2" | sha256sum | cut -c-64)
            printf 'version https://git-lfs.github.com/spec/v1\noid sha256:%s\nsize 4\n' "$hash" >"$1"
            directory=.git/lfs/objects/$(echo "$hash" | cut -c1-2)/$(echo "$hash" | cut -c3-4)
            mkdir -p "$directory"; echo "$3" >"$directory/$hash"
            git add .; git commit -qm "$2"
        }
        add old old old; git clone -q . ../owner
        add 'a b' one one; add 'a b' two two; add forged six ten
        git -C ../owner fetch -q ../space HEAD"#;

    #[tokio::test]
    async fn a_new_large_file_arrives_intact_or_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let mut shell = tokio::process::Command::new("sh");
        shell.args(["-ec", SCENE]).current_dir(directory.path()).env("HOME", directory.path());
        shell.env("GIT_CONFIG_PARAMETERS", "'user.name=bot' 'user.email=bot@git.example'");
        assert!(shell.status().await.unwrap().success());
        let owner = Repository(directory.path().join("owner"));
        let space = directory.path().join("space/.git");
        let copy = async |entries: &[String], to: &Path| {
            for from in entries.iter().map(|entry| space.join(entry)) {
                fs::copy(&from, to.join(from.file_name().unwrap())).unwrap();
            }
            Ok::<(), String>(())
        };
        let warning = fetch(&owner, "FETCH_HEAD", copy).await.unwrap_err();
        assert!(warning.contains("without 1 file of Git LFS (forged)"), "{warning}");
        for (content, is_stored) in [("old", false), ("one", true), ("two", true), ("six", false)] {
            let content = format!("{content}\n");
            let digest = Sha256::digest(content.as_bytes());
            let hash = hex::encode(digest);
            let stored = fs::read_to_string(owner.0.join(".git/lfs").join(place(&hash))).ok();
            assert_eq!(stored, is_stored.then_some(content));
        }
        let refuse = async |_: &[String], _: &Path| Err::<(), String>("stopped".to_owned());
        assert_eq!(fetch(&owner, "FETCH_HEAD^", refuse).await, Ok(()));
    }
}
