//! The owner reaches the files of a space that does not run, as `knot cp` and `knot rm` do.

use std::sync::mpsc;

use knot_core::{
    agent::Answer,
    sftp::{Code, Request, Response, read_packet},
    wire::{MAX_AGENT_FRAME, read_frame},
};
use tokio::{
    io::{AsyncWriteExt as _, DuplexStream, duplex},
    task::spawn_blocking,
};
use tokio_util::task::AbortOnDropHandle;

use crate::{engine::DATA, world::World};

/// A session of SFTP with the home. Dropping it ends it as a kill of the home does.
pub(crate) struct Session {
    stream: DuplexStream,
    task: AbortOnDropHandle<()>,
}

impl World {
    /// Opens the files of the stopped space.
    pub(crate) async fn open_files(&self) -> Session {
        self.story.add("the user opens the files without a start");
        self.open_session(false).await
    }

    /// Opens the volumes that no service uses.
    pub(crate) async fn open_unused(&self) -> Session {
        self.story.add("the user opens the unused volumes");
        self.open_session(true).await
    }

    async fn open_session(&self, only_unused: bool) -> Session {
        let (home, space, owner) =
            (self.running(self.home()).queries.clone(), self.space, self.doc().owner());
        let (mut stream, theirs) = duplex(4_096);
        let task =
            tokio::spawn(async move { home.rescue(space, owner, only_unused, theirs).await });
        let answer = patiently(read_frame::<_, Answer>(&mut stream, MAX_AGENT_FRAME)).await;
        assert_eq!(answer.unwrap(), Some(Answer::Ready));
        Session { stream, task: AbortOnDropHandle::new(task) }
    }
}

impl Session {
    /// Returns whether the volume `data` has a file.
    pub(crate) async fn has(&mut self, name: &str) -> bool {
        self.has_path(&format!("{DATA}/{name}")).await
    }

    pub(crate) async fn has_path(&mut self, path: &str) -> bool {
        let response = self.ask(Request::Stat { path: path.to_owned().into() }).await;
        matches!(response, Response::Attributes { .. })
    }

    /// Returns whether a request to delete a file ends the session.
    pub(crate) async fn ends_at_removal(&mut self, path: &str) -> bool {
        let request = Request::Remove { path: path.to_owned().into() };
        self.stream.write_all(&request.encode(1)).await.unwrap();
        patiently(read_packet(&mut self.stream)).await.is_err()
    }

    /// Deletes a file in the volume `data`. The oracle does not learn of that.
    pub(crate) async fn remove(&mut self, name: &str) {
        let response = self.ask(Request::Remove { path: format!("{DATA}/{name}").into() }).await;
        let is_done = matches!(&response, Response::Status { status } if status.code == Code::OK);
        assert!(is_done, "{response:?}");
    }

    pub(crate) async fn close(self) {
        let Self { stream, task } = self;
        drop(stream);
        patiently(task).await.unwrap();
    }

    async fn ask(&mut self, request: Request) -> Response {
        self.stream.write_all(&request.encode(1)).await.unwrap();
        let packet = patiently(read_packet(&mut self.stream)).await.unwrap();
        Response::decode(packet).unwrap().1.unwrap()
    }
}

/// Waits for a helper's own thread. Without a blocking task, virtual time would race ahead of it.
async fn patiently<T>(work: impl Future<Output = T>) -> T {
    let (_waiting, ended) = mpsc::sync_channel::<()>(0);
    spawn_blocking(move || ended.recv().ok());
    work.await
}
