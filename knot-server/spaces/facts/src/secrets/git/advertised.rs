//! Reads the list of refs with which a push begins, while it passes the gate. So no server asks the git host again.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Frame;
use parking_lot::Mutex;
use reqwest::Body;

use super::refs::{Branches, Reader};

/// The size of a list from which its branches are not remembered, in bytes.
const MAX_LIST: usize = 1 << 20;

/// The branches that a git host has accepted for one repository.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Accepted {
    /// The new commit of each branch, by its name without `refs/heads/`.
    pub commits: BTreeMap<String, String>,
    /// All branches just before the push. git's protocol does not name the default one there. `None` if the list was
    /// too long, or if git has read it over another connection.
    pub before: Option<Branches>,
}

/// The last list of one connection, and its repository.
#[derive(Default)]
pub(super) struct Advertised(Arc<Mutex<Option<(String, Branches)>>>);

impl Advertised {
    /// Returns a body with the same bytes. Its branches are known here before git has them all.
    pub(super) fn watch(&self, repository: String, list: Body) -> Body {
        let (last, mut reading, mut size) = (Arc::clone(&self.0), Some(Reader::default()), 0_usize);
        *last.lock() = None;
        Body::wrap(list.map_frame(move |frame: Frame<Bytes>| {
            if let Some(data) = frame.data_ref()
                && let Some(mut reader) = reading.take()
            {
                size += data.len();
                match reader.add(data) {
                    Ok(true) => *last.lock() = Some((repository.clone(), reader.found)),
                    Ok(false) if size < MAX_LIST => reading = Some(reader),
                    _ => {}
                }
            }
            frame
        }))
    }

    /// Returns the branches of the last list, if that was complete and belongs to this repository.
    pub(super) fn take(&self, repository: &str) -> Option<Branches> {
        let (listed, branches) = self.0.lock().take()?;
        (listed == repository).then_some(branches)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_complete_list_of_the_same_repository_serves_a_push() {
        let (advertised, commit) = (Advertised::default(), "1".repeat(40));
        let line = format!("{commit} refs/heads/main\0report-status\n");
        let list = format!("001f# service=git-receive-pack\n0000{:04x}{line}", line.len() + 4);
        for (end, repository, is_known) in
            [("0000", "app", true), ("0000", "lib", false), ("", "app", false)]
        {
            let sent = format!("{list}{end}");
            let passed = advertised.watch("app".to_owned(), Body::from(sent.clone()));
            assert_eq!(passed.collect().await.unwrap().to_bytes(), sent.as_bytes());
            let found = advertised.take(repository).map(|found| found.commits["main"].clone());
            assert_eq!(found, is_known.then(|| commit.clone()));
            assert_eq!(advertised.take("app"), None);
        }
    }
}
