//! Reads the commits of a space that does not run, from the files that survive a stop.
//!
//! Only objects and refs are copied, into a new repository. So git never reads a setting or a hook of the space.

use std::{fs, path::PathBuf};

use knot_api::Space;
use uuid::Uuid;

use super::clone::{Repository, Source, UPLOAD_PACK};
use crate::{context::Context, cp, failure::Failure};

const PARTS: [&str; 5] = ["HEAD", "packed-refs", "shallow", "refs", "objects"];

/// Returns the path in the checkout of a directory below `.git`, which is `.` or begins with `./`.
pub(super) fn git_directory(below: &str) -> String {
    format!(".git{}", below.strip_prefix('.').unwrap_or(below))
}

/// A copy of a space's repository, inside the directory `.git` of the clone. It is removed on drop.
pub(super) struct Snapshot(PathBuf);

impl Snapshot {
    /// Copies the repository in a directory below the space's `.git`, which is `.` or begins with `./`.
    pub(super) async fn take(
        context: &Context,
        clone: &Repository,
        space: &Space,
        below: &str,
    ) -> Result<Self, Failure> {
        let folder = space.repository.as_ref().and_then(|one| one.folder.as_deref());
        let folder = folder.ok_or_else(|| {
            Failure::operation(format!("{} does not run, and has no known checkout", space.name))
        })?;
        let asked = clone.git(&["rev-parse", "--show-object-format", "--absolute-git-dir"]).await;
        let answer = asked.map_err(Failure::local)?;
        let (format, own) = answer.trim_end_matches('\n').split_once('\n').unwrap_or_default();
        let path = format!("{own}/knot-fetch-{}", Uuid::new_v4());
        let (snapshot, format) = (Self(PathBuf::from(&path)), format!("--object-format={format}"));
        let init = [
            "-c",
            "init.defaultRefFormat=files",
            "init",
            "--quiet",
            "--bare",
            "--template=",
            &format,
            &path,
        ];
        clone.git(&init).await.map_err(Failure::local)?;
        let name = git_directory(below);
        cp::from_nearest(context, &space.id, (folder, name.as_str()), &PARTS, &snapshot.0).await?;
        // It can name other directories of this machine.
        let info = snapshot.0.join("objects/info");
        fs::remove_dir_all(&info).map_err(|error| {
            Failure::local(format!("cannot remove {}: {error}", info.display()))
        })?;
        Ok(snapshot)
    }

    pub(super) fn source(&self) -> Source {
        Source::served_by(&format!("{UPLOAD_PACK} --strict"), &self.0.to_string_lossy())
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            eprintln!("knot: cannot remove {}: {error}; delete it yourself", self.0.display());
        }
    }
}
