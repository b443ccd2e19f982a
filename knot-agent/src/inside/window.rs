//! The connection of the extension in one window of the editor.

use std::{collections::HashMap, io, time::Duration};

use knot_protocol::clock::Timestamp;
use tokio::{
    sync::oneshot,
    time::{MissedTickBehavior, interval},
};

use super::{
    Inside,
    messages::{FromWindow, Outcome, Peer, State, ToWindow, Warning},
};
use crate::{
    editor::windows::{Order, Task},
    reception::Reception,
    stop_warning::{due, time_left},
};

/// How often to check for new ports, problems and warnings.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

impl Inside {
    /// Lets the current window carry out a task.
    pub(super) async fn order(&self, task: Task) -> Outcome {
        let Some(window) = self.sources.editor.windows.current() else {
            // `knot-browser` then shows the page elsewhere, and must not wait for a server.
            if matches!(task, Task::Browse { .. }) {
                return Err("the editor is not open".to_owned());
            }
            let page = self.page().await;
            return Err(format!(
                "the editor is not open: click Editor on {page} and try again; if that button is missing, ask an admin to add the editor"
            ));
        };
        let (done, result) = oneshot::channel();
        window.send(Order { task, done }).await.ok();
        let closed = "the editor's window was closed before the file: try again";
        result.await.unwrap_or_else(|_| Err(closed.to_owned()))
    }

    /// Serves a window until it closes.
    pub(super) async fn serve_window(&self, mut peer: Peer) -> io::Result<()> {
        let windows = &self.sources.editor.windows;
        let mut window = windows.add();
        let mut output = self.reception.as_ref().map(Reception::attach).unwrap_or_default();
        let mut waiting: HashMap<u64, oneshot::Sender<Outcome>> = HashMap::new();
        let (mut shown, mut last_id, mut ticks) = (None::<State>, 0, interval(POLL_INTERVAL));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = ticks.tick() => {
                    let state = self.state().await;
                    if shown.as_ref() != Some(&state) {
                        shown = Some(state.clone());
                        peer.write(&ToWindow::State(state)).await?;
                    }
                }
                Some(text) = output.next() => peer.write(&ToWindow::Output(text)).await?,
                Some(Order { task, done }) = window.orders.recv() => {
                    last_id += 1;
                    waiting.retain(|_, other| !other.is_closed());
                    waiting.insert(last_id, done);
                    peer.write(&ToWindow::Order { id: last_id, task }).await?;
                }
                message = peer.read::<FromWindow>() => match message? {
                    FromWindow::Work { has_focus } => {
                        self.activity.touch();
                        if has_focus {
                            windows.focus(&window);
                        }
                    }
                    FromWindow::Done { id, outcome } => {
                        if let Some(done) = waiting.remove(&id) {
                            done.send(outcome).ok();
                        }
                    }
                },
            }
        }
    }

    async fn state(&self) -> State {
        let mut ports = self.sources.listeners.list().await;
        ports.retain(|port| port.speaks_http != Some(false));
        let now = Timestamp::now();
        let warning = self.stop().and_then(|stop| {
            Some(Warning {
                id: format!("{} {}", stop.at.0, due(&stop, now)?),
                left: time_left(stop.at, now),
                cause: stop.cause(),
                may_postpone: stop.latest > stop.at,
            })
        });
        State { name: self.name().to_owned(), ports, problems: self.problems(), warning }
    }
}
