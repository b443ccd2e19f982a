//! The windows of the editor whose extension is connected to the agent.

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

/// Maximum number of requests that wait for one window.
const QUEUE_CAPACITY: usize = 8;

/// The windows. The one that had the focus most recently is last.
#[derive(Debug, Default)]
pub(crate) struct Windows(Mutex<Vec<mpsc::Sender<Opening>>>);

/// A request to open files.
#[derive(Debug)]
pub(crate) struct Opening {
    pub(crate) paths: Vec<String>,
    /// Whether it lasts until the user has closed the files.
    pub(crate) wait: bool,
    pub(crate) done: oneshot::Sender<Result<(), String>>,
}

/// One window. It counts as closed once it is dropped.
pub(crate) struct Window {
    pub(crate) openings: mpsc::Receiver<Opening>,
    sender: mpsc::Sender<Opening>,
}

impl Windows {
    pub(crate) fn add(&self) -> Window {
        let (sender, openings) = mpsc::channel(QUEUE_CAPACITY);
        let window = Window { openings, sender };
        self.focus(&window);
        window
    }

    pub(crate) fn focus(&self, window: &Window) {
        let mut all = self.0.lock();
        all.retain(|other| !other.is_closed() && !other.same_channel(&window.sender));
        all.push(window.sender.clone());
    }

    /// Returns the queue of the window that opens files, if any window is open.
    pub(crate) fn current(&self) -> Option<mpsc::Sender<Opening>> {
        self.0.lock().iter().rfind(|window| !window.is_closed()).cloned()
    }
}
