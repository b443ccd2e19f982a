//! Frozen servers: how long each kind of client takes to leave a server that has received SIGSTOP,
//! compared with the health checks of HAProxy.

use std::{
    os::{fd::OwnedFd, unix::net::UnixStream},
    process::Command,
    time::{Duration, Instant},
};

use knot_test_support::{
    balancer::{Balancer, Product},
    terminal_user::TerminalUser,
};
use rustix::process::Signal;
use serde_json::json;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use crate::{
    BenchResult,
    chromium::Page,
    dev::{Cluster, run},
    figures::{Times, format_ms},
};

const ROUNDS: usize = if cfg!(debug_assertions) { 2 } else { 9 };
/// Timeout for every wait. Nothing slower is worth measuring.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The server that every client tries first.
const VICTIM: usize = 0;
/// How long the servers get to find each other again.
const RECOVERY: Duration = Duration::from_secs(4);
/// A request through HAProxy that takes longer has gone to the frozen server.
const PATIENCE: Duration = Duration::from_millis(100);

#[derive(Clone, Copy)]
enum Client {
    Read,
    SecondRead,
    Write,
    KeyedWrite,
    Terminal,
    SshDial,
    List,
    WebTerminal,
    HaProxy,
}

const CLIENTS: [(Client, &str); 9] = [
    (Client::HaProxy, "HAProxy, configured as in the book"),
    (Client::Read, "`knot space ls`"),
    (Client::SecondRead, "  the next command"),
    (Client::Write, "`knot space edit`"),
    (Client::KeyedWrite, "`knot space create --key`"),
    (Client::Terminal, "`knot space terminal`, to the next echo"),
    (Client::SshDial, "`knot ssh-dial`"),
    (Client::List, "the list in Chromium, until it is loaded"),
    (Client::WebTerminal, "a terminal in Chromium, until it is connected"),
];

pub(crate) async fn measure() -> BenchResult<()> {
    println!("Time until a client has left a frozen server, one of three; {ROUNDS} rounds each");
    let cluster = Cluster::start()?;
    cluster.apply("plain", "platform: local\n")?;
    let create = ["space", "create", "dev", "--template", "plain", "--start", "--server"];
    run(cluster.knot(1).args(create).arg(cluster.field(1, "name")))?;
    let servers =
        [cluster.socket_address(0)?, cluster.socket_address(1)?, cluster.socket_address(2)?];
    let balancer = Balancer::start(Product::HaProxy, cluster.directory(), servers);
    let mut bench = Bench { page: Page::start().await?, balancer, cluster };
    let mut peer = None;
    for (client, label) in CLIENTS {
        let mut times = Times::default();
        for _ in 0..ROUNDS {
            let time = timeout(TIMEOUT, bench.round(client)).await;
            bench.cluster.signal(VICTIM, Signal::CONT);
            let Some(time) = time?? else { break };
            times.push(time);
            sleep(RECOVERY).await;
        }
        let (median, max) = (times.median(), times.max());
        if max.is_zero() {
            println!("  {label:48} SKIPPED: the program is not installed");
            continue;
        }
        peer = peer.or(matches!(client, Client::HaProxy).then_some(median));
        let ratio = peer.map(|peer| format!("×{:.2}", median.div_duration_f64(peer)));
        let (median, max, ratio) = (format_ms(median), format_ms(max), ratio.unwrap_or_default());
        println!("  {label:48} median {median:>12}  maximum {max:>12}  {ratio}");
    }
    Ok(())
}

struct Bench {
    page: Option<Page>,
    balancer: Option<Balancer>,
    cluster: Cluster,
}

impl Bench {
    /// Returns the time from the freeze until the client works again, or `None` if it is missing.
    async fn round(&mut self, client: Client) -> BenchResult<Option<Duration>> {
        let (cluster, name) = (&self.cluster, format!("n{}", Uuid::new_v4().simple()));
        let urls = [cluster.field(0, "http"), cluster.field(1, "http"), cluster.field(2, "http")];
        let knot = |arguments: &[&str]| -> BenchResult<Command> {
            let mut command = cluster.knot(VICTIM);
            // A new directory, so that the command does not know of earlier freezes.
            command.env("XDG_CONFIG_HOME", cluster.directory().join(&name));
            command.env("KNOT_URL", urls.join(",")).args(arguments);
            Ok(command)
        };
        let began = match client {
            Client::Read | Client::Write | Client::KeyedWrite => {
                let keyed = ["space", "create", &name, "--template", "plain", "--key", &name];
                let arguments: &[&str] = match client {
                    Client::Write => &["space", "edit", "dev", "--note", "edited"],
                    Client::KeyedWrite => &keyed,
                    _ => &["space", "ls"],
                };
                let began = freeze(cluster).await?;
                run(&mut knot(arguments)?)?;
                began
            }
            Client::SecondRead => {
                freeze(cluster).await?;
                run(&mut knot(&["space", "ls"])?)?;
                let began = Instant::now();
                run(&mut knot(&["space", "ls"])?)?;
                began
            }
            Client::Terminal => {
                let mut user = TerminalUser::at(&mut knot(&["space", "terminal", "dev"])?);
                user.types("echo rea''dy\r");
                user.sees("ready");
                let began = freeze(cluster).await?;
                user.types("echo ag''ain\r");
                user.sees("again");
                began
            }
            Client::SshDial => {
                let mut dial =
                    knot(&["ssh-dial", cluster.field(0, "ssh"), cluster.field(1, "ssh")])?;
                let (_ours, theirs) = UnixStream::pair()?;
                let began = freeze(cluster).await?;
                run(dial.stdout(OwnedFd::from(theirs)))?;
                began
            }
            Client::List | Client::WebTerminal => {
                let Some(page) = &mut self.page else { return Ok(None) };
                let (path, works) = match client {
                    Client::List => ("/", "document.querySelector('#spaces')"),
                    _ => (
                        "/spaces/dev/terminal",
                        "document.documentElement.dataset.state === 'connected'",
                    ),
                };
                let own = cluster.field(VICTIM, "http");
                sign_in(page, own, &cluster.password).await?;
                page.open(&format!("{own}{path}")).await?;
                page.until(&format!(
                    "{works} && document.documentElement.dataset.failover === 'ready'"
                ))
                .await?;
                let began = freeze(cluster).await?;
                page.until(&format!("{works} && location.origin !== {own:?}")).await?;
                began
            }
            Client::HaProxy => {
                let Some(balancer) = &self.balancer else { return Ok(None) };
                let began = freeze(cluster).await?;
                return Ok(Some(last_unanswered(balancer).await?.duration_since(began)));
            }
        };
        Ok(Some(began.elapsed()))
    }
}

/// Freezes the server at a random moment, relative to the periodic checks of its clients.
async fn freeze(cluster: &Cluster) -> BenchResult<Instant> {
    sleep(Duration::from_secs(1).mul_f64(rand::random())).await;
    cluster.signal(VICTIM, Signal::STOP);
    Ok(Instant::now())
}

async fn sign_in(page: &mut Page, url: &str, password: &str) -> BenchResult<()> {
    page.open(&format!("{url}/sign-in")).await?;
    let body = json!({"user": "admin", "password": password}).to_string();
    let request =
        json!({"method": "POST", "headers": {"content-type": "application/json"}, "body": body});
    page.until(&format!("fetch('/api/v1/sign-in', {request}).then(({{ ok }}) => ok)")).await
}

/// Returns when the last request was sent that the balancer has passed to the frozen server.
async fn last_unanswered(balancer: &Balancer) -> BenchResult<Instant> {
    let http = reqwest::Client::builder().tls_certs_only([]).timeout(PATIENCE).build()?;
    let (mut last, mut answered) = (Instant::now(), 0);
    while answered < 10 {
        let sent = Instant::now();
        match http.get(format!("http://{}/livez", balancer.address)).send().await {
            Ok(_) => answered += 1,
            Err(_) => (last, answered) = (sent, 0),
        }
    }
    Ok(last)
}
