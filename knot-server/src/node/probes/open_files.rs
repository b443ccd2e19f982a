//! Checks that the server can still open files and connections.

use std::{io, os::unix::net::UnixDatagram, time::Duration};

use knot_server_monitoring::health::{Debounce, lack_of_open_files};
use rustix::{
    io::Errno,
    process::{Resource, getrlimit},
};
use tokio::time::{Instant, sleep};

use crate::node::Node;

/// How often to check.
const INTERVAL: Duration = Duration::from_secs(2);
/// Number of file descriptors that must be free. Single ones come and go even at the limit.
const SPARE: usize = 8;

pub(super) async fn run(node: Node) {
    let (began, mut debounce, mut last) = (Instant::now(), Debounce::default(), String::new());
    loop {
        let failure = failure();
        let fails = debounce.fails(failure.is_some(), began.elapsed());
        last = failure.unwrap_or(last);
        let limit = getrlimit(Resource::Nofile).current;
        let fault = fails.then(|| lack_of_open_files(&node.config.name, &last, limit));
        node.probes.report("open-files", fault);
        sleep(INTERVAL).await;
    }
}

/// Returns the error if the process or the machine has no spare file descriptors.
fn failure() -> Option<String> {
    // Only a new file counts for the machine's limit. Copies are cheaper, and count for that of the process.
    let copies = |first: UnixDatagram| -> io::Result<Vec<UnixDatagram>> {
        (1..SPARE).map(|_| first.try_clone()).collect()
    };
    let error = UnixDatagram::unbound().and_then(copies).err()?;
    matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE))
        .then(|| error.to_string())
}
