//! Passes git's connections to the git gate of a server, which adds the owner's token.
//!
//! The agent decides nothing here, so root gains nothing by replacing it.

mod spellings;

use std::{io, net::Ipv4Addr, path::PathBuf, time::Duration};

use knot_admission::Admission;
use knot_protocol::agent::credentials::Wanted;
use serde_json::json;
use tokio::{
    io::{AsyncWriteExt as _, BufReader, copy, copy_buf, sink},
    net::{TcpListener, TcpStream},
    time::timeout,
};

pub(crate) use self::spellings::{gated, rewrites};
use super::{
    asking::{Asker, Granted},
    directory::Directory,
};

/// Environment variable that is 1 in a space whose git uses the gate.
pub(crate) const VARIABLE: &str = "KNOT_GIT_GATE";
/// Size of the buffer for each direction, in bytes.
const BUFFER_SIZE: usize = 64 << 10;
/// The number of bytes at the start of a refused request that are searched for its path.
const MAX_REQUEST_LINE: usize = 1_024;
/// How long git may take to read a refusal.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of connections that are passed on at once. A server accepts more, because it sees their ends later.
const MAX_OPEN: usize = 24;
/// Maximum number of connections that wait for their turn, and the time that each may wait.
const MAX_WAITING: usize = 256;
const MAX_WAIT: Duration = Duration::from_secs(600);
/// Maximum number of connections that are open or wait.
pub(super) const CAPACITY: usize = MAX_OPEN + MAX_WAITING;

/// Returns the seats for the connections of a space.
pub(super) fn seats() -> Admission<()> {
    Admission::lasting(MAX_OPEN, MAX_WAITING, MAX_WAIT)
}

/// Listens on a free port. Only confined spaces use the gate, and each has a loopback interface of its own.
pub(super) fn listen() -> io::Result<TcpListener> {
    let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

/// Writes git's template for new repositories, and returns its path.
///
/// `git merge FETCH_HEAD` names the rewritten address in its message, and no setting changes that. The template's hook
/// puts the real address back. `core.hooksPath` would turn a repository's own hooks off.
pub(super) fn template(directory: &Directory) -> io::Result<PathBuf> {
    let path = directory.add("template")?;
    directory.add("template/hooks")?;
    let hook = include_str!("git_gate/prepare-commit-msg.sh");
    directory.write_program("template/hooks/prepare-commit-msg", hook)?;
    // Programs expect this file of git's own template.
    directory.add("template/info")?;
    directory.write("template/info/exclude", "")?;
    Ok(path)
}

/// Waits for a seat, and connects git to the first server that accepts the space.
pub(super) async fn serve(
    mut git: TcpStream,
    asker: &Asker,
    seats: &Admission<()>,
) -> io::Result<()> {
    let seat = match seats.wait(&[]).await {
        Ok(seat) => seat,
        Err(rejection) => {
            if seats.should_warn() {
                tracing::warn!(%rejection, "connection to the git gate rejected");
            }
            let why = format!(
                "git got no connection to the git gate: {rejection}; run fewer transfers at once"
            );
            return timeout(REFUSAL_TIMEOUT, refuse(git, &why)).await?;
        }
    };
    let Granted { mut send, receive, session: _session, .. } =
        match asker.open(Wanted::GitGate {}).await {
            Ok(granted) => granted,
            Err(why) => return timeout(REFUSAL_TIMEOUT, refuse(git, &why)).await?,
        };
    git.set_nodelay(true)?;
    let (reader, mut writer) = git.split();
    let forth = async {
        let mut reader = BufReader::with_capacity(BUFFER_SIZE, reader);
        // A server can respond before it has read all of a request, and git must get that response.
        let _ = copy_buf(&mut reader, &mut send).await;
        let _ = send.finish();
        copy(&mut reader, &mut sink()).await
    };
    let back = async {
        copy_buf(&mut BufReader::with_capacity(BUFFER_SIZE, receive), &mut writer).await?;
        // git can keep its end open long after the server has closed an idle connection.
        drop(seat);
        writer.shutdown().await
    };
    tokio::try_join!(forth, back).map(drop)
}

async fn refuse(mut git: TcpStream, why: &str) -> io::Result<()> {
    let mut start = vec![0; MAX_REQUEST_LINE];
    git.peek(&mut start).await?;
    let message = format!("knot: {why}");
    // Git LFS shows only a reason in JSON.
    let (kind, body) = match String::from_utf8_lossy(&start).contains("/info/lfs/") {
        true => ("application/vnd.git-lfs+json", json!({"message": message}).to_string()),
        false => ("text/plain", message),
    };
    let head = format!("HTTP/1.1 403 Forbidden\r\nContent-Type: {kind}\r\nConnection: close");
    git.write_all(format!("{head}\r\n\r\n{body}\n").as_bytes()).await?;
    git.shutdown().await?;
    // Closing with unread data would reset the connection, and the message could be lost.
    copy(&mut git, &mut sink()).await.map(drop)
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;
    use crate::{credentials::Servers, server_links::ServerLinks};

    #[test]
    fn a_merge_names_the_repository_and_not_the_gate() {
        let (directory, work) = (Directory::create().unwrap(), tempfile::tempdir().unwrap());
        let script = r#"git init -q --template="$0"; git commit -q --allow-empty -m first
            git checkout -q -b side; git commit -q --allow-empty -m second
            gate=http://127.0.0.1:7/https/git.example/app
            printf '%s\t\tbranch %s of %s\n' "$(git rev-parse HEAD)" "'fix'" $gate >.git/FETCH_HEAD
            git checkout -q -; git merge -q --no-ff --no-edit FETCH_HEAD; git log -1 --format=%s"#;
        let mut shell = std::process::Command::new("sh");
        shell.args(["-ec", script]).arg(template(&directory).unwrap()).current_dir(work.path());
        shell.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).envs([
            ("GIT_CONFIG_NOSYSTEM", "1"),
            ("GIT_CONFIG_PARAMETERS", "'user.name=bot' 'user.email=bot@git.example'"),
        ]);
        let output = shell.output().unwrap();
        let expected = b"Merge branch 'fix' of https://git.example/app";
        assert!(output.stdout.starts_with(expected), "{output:?}");
    }

    #[tokio::test]
    async fn git_and_git_lfs_can_each_read_a_refusal() {
        for (path, end) in [
            ("info/refs", "text/plain\r\nConnection: close\r\n\r\nknot: why\n"),
            (
                "info/lfs/objects/batch",
                "+json\r\nConnection: close\r\n\r\n{\"message\":\"knot: why\"}\n",
            ),
        ] {
            let listener = listen().unwrap();
            let mut git = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            git.write_all(format!("GET /app/{path} HTTP/1.1\r\n\r\n").as_bytes()).await.unwrap();
            git.shutdown().await.unwrap();
            refuse(listener.accept().await.unwrap().0, "why").await.unwrap();
            let mut response = String::new();
            git.read_to_string(&mut response).await.unwrap();
            assert!(response.ends_with(end), "{response}");
        }
    }

    #[tokio::test]
    async fn git_learns_that_the_queue_is_full() {
        let listener = listen().unwrap();
        let mut git = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        git.shutdown().await.unwrap();
        let asker = Asker::new(Servers::Links(ServerLinks::default()));
        let seats = Admission::<()>::lasting(0, 0, MAX_WAIT);
        serve(listener.accept().await.unwrap().0, &asker, &seats).await.unwrap();
        let mut response = String::new();
        git.read_to_string(&mut response).await.unwrap();
        assert!(response.contains("the queue is full"), "{response}");
    }
}
