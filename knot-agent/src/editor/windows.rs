//! The windows of the editor whose extension is connected to the agent.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

/// Maximum number of requests that wait for one window.
const QUEUE_CAPACITY: usize = 8;

/// The windows. The one that had the focus most recently is last.
#[derive(Debug, Default)]
pub(crate) struct Windows(Mutex<Vec<mpsc::Sender<Order>>>);

/// A command's request to a window. Paths are absolute. With `wait`, it lasts until the user has closed the tabs.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Task {
    Open {
        places: Vec<Place>,
        wait: bool,
    },
    Diff {
        old: String,
        new: String,
        wait: bool,
    },
    Merge {
        inputs: [String; 2],
        base: String,
        result: String,
        wait: bool,
    },
    ListExtensions {
        with_versions: bool,
    },
    /// Each extension is an id, or the path of a file to install.
    ChangeExtensions {
        install: Vec<String>,
        uninstall: Vec<String>,
    },
    /// Ends once the window has offered the page to its user.
    Browse {
        url: String,
    },
}

/// A file or a directory.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Place {
    pub(crate) path: String,
    /// The line and the column, from 1.
    pub(crate) position: Option<(u32, u32)>,
}

/// A task, and the channel for its output or its error.
#[derive(Debug)]
pub(crate) struct Order {
    pub(crate) task: Task,
    pub(crate) done: oneshot::Sender<Result<String, String>>,
}

/// One window. It counts as closed once it is dropped.
pub(crate) struct Window {
    pub(crate) orders: mpsc::Receiver<Order>,
    sender: mpsc::Sender<Order>,
}

impl Windows {
    pub(crate) fn add(&self) -> Window {
        let (sender, orders) = mpsc::channel(QUEUE_CAPACITY);
        let window = Window { orders, sender };
        self.focus(&window);
        window
    }

    pub(crate) fn focus(&self, window: &Window) {
        let mut all = self.0.lock();
        all.retain(|other| !other.is_closed() && !other.same_channel(&window.sender));
        all.push(window.sender.clone());
    }

    /// Returns the queue of the window that takes tasks, if any window is open.
    pub(crate) fn current(&self) -> Option<mpsc::Sender<Order>> {
        self.0.lock().iter().rfind(|window| !window.is_closed()).cloned()
    }
}
