//! The requests that the git gate understands. This is a pure function.

use hyper::{Method, Uri};
use knot_input::repository::Url;

use super::{commands::is_id, offers::Object};

pub(super) const UPLOAD_PACK: &str = "git-upload-pack";
pub(super) const RECEIVE_PACK: &str = "git-receive-pack";

/// A request for a repository.
pub(super) enum Route {
    /// Lists the refs for this service.
    Refs(&'static str),
    Fetch,
    Push,
    /// Asks for the addresses of files in Git LFS.
    Batch,
    Download(Object),
    Upload(Object),
    /// Asks which locks exist, as Git LFS does before each push.
    ListLocks,
    /// Takes or releases a lock.
    ChangeLock,
}

/// Returns the repository of a request, and its route. No other part of its address reaches a git host.
pub(super) fn parse(method: &Method, uri: &Uri) -> Option<(Url, Route)> {
    let (path, route) = match uri.path().rsplit_once("/info/lfs/") {
        Some((path, rest)) => (path, of_lfs(method, rest)?),
        None => {
            let (path, last) = uri.path().rsplit_once('/')?;
            match (method.as_str(), last, uri.query()) {
                ("GET", "refs", Some(query)) => {
                    let wanted = query.strip_prefix("service=")?;
                    let service =
                        [UPLOAD_PACK, RECEIVE_PACK].into_iter().find(|one| *one == wanted)?;
                    (path.strip_suffix("/info")?, Route::Refs(service))
                }
                ("POST", UPLOAD_PACK, None) => (path, Route::Fetch),
                ("POST", RECEIVE_PACK, None) => (path, Route::Push),
                _ => return None,
            }
        }
    };
    Some((Url::parse(&path.strip_prefix('/')?.replacen('/', "://", 1)).ok()?, route))
}

fn of_lfs(method: &Method, path: &str) -> Option<Route> {
    let object = |oid: &str, size: &str| {
        is_id(oid).then_some(Object { oid: oid.to_owned(), size: size.parse().ok()? })
    };
    match (method.as_str(), Vec::from_iter(path.split('/')).as_slice()) {
        ("POST", ["objects", "batch"]) => Some(Route::Batch),
        ("GET", ["objects", oid, size]) => object(oid, size).map(Route::Download),
        ("PUT", ["objects", oid, size]) => object(oid, size).map(Route::Upload),
        ("GET", ["locks"]) | ("POST", ["locks", "verify"]) => Some(Route::ListLocks),
        (_, ["locks", ..]) => Some(Route::ChangeLock),
        _ => None,
    }
}
