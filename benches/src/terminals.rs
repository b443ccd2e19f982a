//! Terminals: the cost of five hundred idle ones, and how long a keystroke takes to be echoed,
//! compared with an exec session that ends with its stream.

use std::time::{Duration, Instant};

use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::json;
use tokio::time::sleep;
use tokio_tungstenite::tungstenite::Message;
use uuid::Uuid;

use crate::{
    BenchResult,
    dev::{Cluster, program},
    figures::{Times, print_ratio},
    sockets::{Socket, connect},
    usage::{self, megabytes},
};

const SPACES: usize = 5;
/// The maximum that an agent allows.
const TERMINALS_PER_SPACE: usize = 100;
const IDLE_TIME: Duration = Duration::from_secs(10);
const KEYS: usize = 500;
/// Output of each terminal, in bytes. It fills the screen and part of the log.
const OUTPUT_LEN: usize = 64 << 10;
const ECHO: &str = "stty raw -echo; printf ready; exec cat";

pub(crate) async fn measure() -> BenchResult<()> {
    println!("Terminals, through three servers of `knot-server dev`");
    let program_size = std::fs::metadata(program("knot-server")?)?.len();
    println!("  size of knot-server, including the agent: {}", megabytes(program_size));
    let cluster = Cluster::start()?;
    cluster.apply("plain", "platform: local\n")?;
    for n in 0..SPACES {
        cluster.start_space(&format!("space-{n}"), "plain")?;
    }
    let agents = agents(&cluster)?;
    let memory = |agents: &[u64]| -> BenchResult<u64> {
        agents.iter().map(|pid| Ok(usage::Memory::of(&pid.to_string())?.own)).sum()
    };
    let before = memory(&agents)?;
    let count = agents.len().max(1) as u64;
    println!("  {} idle agents, memory of each: {}", agents.len(), megabytes(before / count));
    let mut open = Vec::new();
    for n in 0..SPACES * TERMINALS_PER_SPACE {
        let space = format!("space-{}", n % SPACES);
        let mut terminal = Terminal::open(&cluster, n, &space, "exec sleep 100000").await?;
        terminal.attached().await?;
        open.push(terminal);
    }
    let opened = memory(&agents)?;
    let total = open.len() as u64;
    println!(
        "  {total} open terminals, additional memory of each: {}",
        megabytes((opened - before) / total)
    );
    let used = || {
        agents.iter().map(|pid| usage::cpu_time_of(&pid.to_string())).sum::<BenchResult<Duration>>()
    };
    let began = used()?;
    sleep(IDLE_TIME).await;
    println!("  CPU time of all agents while nobody types: {:?} in {IDLE_TIME:?}", used()? - began);
    drop(open);

    let mut terminals = Vec::new();
    cluster.start_space("talking", "plain")?;
    let agent =
        self::agents(&cluster)?.into_iter().find(|pid| !agents.contains(pid)).ok_or("no agent")?;
    let before = memory(&[agent])?;
    for n in 0..TERMINALS_PER_SPACE {
        let script = format!("head -c {OUTPUT_LEN} /dev/zero | tr '\\0' x; exec sleep 100000");
        let mut terminal = Terminal::open(&cluster, n, "talking", &script).await?;
        terminal.until(OUTPUT_LEN).await?;
        terminals.push(terminal);
    }
    let after = memory(&[agent])?;
    let each = after.saturating_sub(before) / TERMINALS_PER_SPACE as u64;
    println!(
        "  the same for {TERMINALS_PER_SPACE} terminals with {OUTPUT_LEN} bytes of output: {}",
        megabytes(each)
    );
    drop(terminals);

    cluster.start_space("echo", "plain")?;
    let mut persistent = Terminal::open(&cluster, 1, "echo", ECHO).await?;
    persistent.until(b"ready".len()).await?;
    let persistent = persistent.keys(0).await?;
    persistent.print("  keystroke and its echo: persistent terminal");
    let mut exec_session = Terminal::exec(&cluster, 1, "echo").await?;
    exec_session.until(b"ready".len() + 1).await?;
    let exec_session = exec_session.keys(1).await?;
    exec_session.print("  the same: exec session");
    print_ratio(
        "  persistent terminal / exec session, ratio of medians",
        persistent.median(),
        exec_session.median(),
    );
    Ok(())
}

/// Returns the processes of this cluster's agents, but not of others on this machine.
pub(crate) fn agents(cluster: &Cluster) -> BenchResult<Vec<u64>> {
    let mut found = Vec::new();
    for process in std::fs::read_dir("/proc")?.flatten() {
        let Ok(program) = std::fs::read_link(process.path().join("exe")) else { continue };
        let name = program.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with("knot-agent")
            && program.starts_with(cluster.directory())
            && let Some(pid) = process.file_name().to_str().and_then(|name| name.parse().ok())
        {
            found.push(pid);
        }
    }
    if found.is_empty() { Err("no agent is running".into()) } else { Ok(found) }
}

/// A viewer of a terminal.
struct Terminal(Socket);

impl Terminal {
    async fn open(cluster: &Cluster, n: usize, space: &str, script: &str) -> BenchResult<Self> {
        let path = format!("{space}/terminals/{}", Uuid::new_v4());
        let mut socket = connect(cluster, n, &path).await?;
        let view = json!({
            "create": {"command": ["sh", "-c", script]}, "viewer": Uuid::new_v4(),
            "size": {"columns": 80, "rows": 24}, "resume_at": null, "acked": 0,
        });
        socket.send(Message::text(view.to_string())).await?;
        Ok(Self(socket))
    }

    async fn exec(cluster: &Cluster, n: usize, space: &str) -> BenchResult<Self> {
        let mut socket = connect(cluster, n, &format!("{space}/exec")).await?;
        let open = json!({
            "command": ["sh", "-c", ECHO], "directory": null, "terminal": {"columns": 80, "rows": 24},
        });
        socket.send(Message::text(open.to_string())).await?;
        Ok(Self(socket))
    }

    async fn next(&mut self) -> BenchResult<Message> {
        Ok(self.0.next().await.ok_or("connection closed")??)
    }

    async fn attached(&mut self) -> BenchResult<()> {
        while !matches!(self.next().await?, Message::Text(text) if text.contains("attached")) {}
        Ok(())
    }

    /// Reads messages until they contain at least this many bytes of output.
    async fn until(&mut self, count: usize) -> BenchResult<()> {
        let mut seen = 0;
        while seen < count {
            match self.next().await? {
                Message::Binary(bytes) => seen += bytes.len(),
                Message::Text(text) if text.contains("closed") => return Err(text.as_str().into()),
                _ => {}
            }
        }
        Ok(())
    }

    /// Types keys, and waits for the echo of each. `extra` is the number of bytes that arrive with
    /// an echo.
    async fn keys(&mut self, extra: usize) -> BenchResult<Times> {
        let mut times = Times::default();
        for _ in 0..KEYS {
            let began = Instant::now();
            self.0.send(Message::binary(vec![b'k'])).await?;
            self.until(1 + extra).await?;
            times.add(began);
        }
        Ok(times)
    }
}
