//! From `knot-server dev --repo` in an empty directory to an open file, compared with `git clone`, `devcontainer up`
//! and code-server that a user starts by hand. Both begin with the image on the engine, the editor's archive on the
//! disk, and a new browser.

use std::{
    fs::{self, File},
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use knot_core::net::identity::Identity;
use knot_test_support::{
    commands::Process, debian::try_docker, dev::assign_ports, engine::remove_labelled,
    images::Layer, tools::tool,
};
use serde_json::json;
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};

use super::{Bench, Pair, docker};
use crate::{
    BenchResult,
    chromium::Page,
    dev::{TIMEOUT, program, run},
    table::Aim,
};

const ROUNDS: usize = 7;
const REPOSITORY: &str = "page";
const IS_OPEN: &str =
    "document.querySelector('.editor-instance .view-line')?.innerText.includes('hello')";
const BY_HAND: &str = "/tmp/code-server/lib/node /tmp/code-server --auth none --bind-addr 0.0.0.0:8080 \
    --disable-telemetry --disable-update-check --disable-workspace-trust --disable-getting-started-override";

pub(crate) async fn measure() -> BenchResult<()> {
    println!("From one command to an open file in Chromium");
    let Some(archive) = tool("code-server.tar.gz") else { return Ok(()) };
    let Some(bench) = Bench::start()? else { return Ok(()) };
    let image = bench.registry.push_image("glibc", &[Layer::Base, Layer::Glibc], json!({}));
    let config = json!({
        "image": image,
        "remoteUser": "dev",
        "updateRemoteUserUID": false,
        "containerEnv": {"EXTENSIONS_GALLERY": "{}"},
    })
    .to_string();
    let files = [(".devcontainer/devcontainer.json", config.as_str()), ("index.html", "hello\n")];
    bench.forge.commit(&format!("team/{REPOSITORY}"), &files);
    let mut times = Pair::default();
    // The first round brings the image to the engine.
    for round in 0..=ROUNDS {
        let ours = with_knot(&bench, &archive, &image).await?;
        let theirs = by_hand(&bench, &archive, &format!("{REPOSITORY}-{round}")).await?;
        if round > 0 {
            times.knot.push(ours);
            times.other.push(theirs);
        }
    }
    let other = "`devcontainer up` and code-server";
    times.print("From `dev --repo` to an open file", other, Aim::AtMost(0.7));
    Ok(())
}

async fn with_knot(bench: &Bench, archive: &Path, image: &str) -> BenchResult<Duration> {
    let mut page = Page::start().await?.ok_or("Chromium is missing")?;
    let directory = tempfile::tempdir()?;
    assign_ports(directory.path(), 1);
    let errors = directory.path().join("errors");
    let mut dev = Command::new(program("knot-server")?);
    dev.args(["dev", "--repo", &bench.forge.url(&format!("team/{REPOSITORY}"))]);
    dev.args(["--image", image, "--allow", &format!("registry:{}", bench.registry.host())]);
    dev.arg("--editor").arg(archive).arg("--data").arg(directory.path());
    dev.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(File::create(&errors)?);
    let began = Instant::now();
    let mut dev = Process(dev.spawn()?);
    let output = BufReader::new(dev.0.stdout.take().ok_or("no output")?);
    let last = output.lines().map_while(Result::ok).find(|line| line.contains("&next="));
    let opened = match last.as_deref().and_then(|line| line.strip_prefix("Editor:")) {
        Some(link) => open_file(&mut page, link.trim()).await,
        None => Err(format!("no link to the editor: {}", fs::read_to_string(&errors)?).into()),
    };
    let time = began.elapsed();
    drop(dev);
    let cluster = Identity::load(&directory.path().join("knot-1"))?.cluster;
    remove_labelled(None, &[format!("knot.cluster={cluster}")]);
    opened.map(|()| time)
}

async fn by_hand(bench: &Bench, archive: &Path, workspace: &str) -> BenchResult<Duration> {
    let mut page = Page::start().await?.ok_or("Chromium is missing")?;
    let began = Instant::now();
    let container = bench.up(REPOSITORY, workspace)?;
    let unpack = ["cp", "-", &format!("{container}:/tmp")];
    run(Command::new("docker").args(unpack).stdin(File::open(archive)?))?;
    try_docker(None, &["exec", "--detach", "--user", "dev", &container, "sh", "-c", BY_HAND])?;
    let format = "--format={{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
    let address = format!("{}:8080", try_docker(None, &["inspect", format, &container])?);
    let listens = async {
        while TcpStream::connect(&address).await.is_err() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, listens).await?;
    open_file(&mut page, &format!("http://{address}/?folder=/workspaces/{workspace}")).await?;
    let time = began.elapsed();
    docker(&["rm", "--force", &container]);
    Ok(time)
}

async fn open_file(page: &mut Page, url: &str) -> BenchResult<()> {
    let open = async {
        page.open(url).await?;
        page.click(".explorer-item[aria-label*='index.html']").await?;
        page.until(IS_OPEN).await
    };
    timeout(TIMEOUT, open).await?
}
