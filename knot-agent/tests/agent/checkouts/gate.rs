//! Programs that are installed while a space with the git gate runs.

use std::{fs, os::unix::fs::symlink};

use knot_protocol::{
    agent::{
        Exit, Outgoing,
        credentials::{MAX_REQUEST, Reply, Request, Wanted},
    },
    wire::{MAX_AGENT_FRAME, read_frame, write_frame},
};
use quinn::{RecvStream, SendStream};
use tokio::{
    io::{copy_bidirectional, join},
    net::TcpStream,
};

use super::{Image, Running, Space, program, sh};
use crate::fixture::{run, shell};

/// The address that the token names. Nothing listens there, so only the gate leads to the repository.
const NAMED: &str = "https://127.0.0.1:1/app.git";
/// A spelling that git's configuration does not list.
const SPELLING: &str = "https://me:x@127.0.0.1:1/App/";

/// Starts the space, and plays the part of the server's gate.
async fn start(space: &mut Space) -> Running {
    // The gate's path for the host is a link to the host's root.
    space.host.create("app", "echo large >a.bin; mkdir ../https; ln -s .. ../https/127.0.0.1:1");
    space.settings.checkout = None;
    space.settings.git.has_credentials = true;
    space.settings.git.gated = vec![NAMED.to_owned()];
    let running = space.run(Image::WithoutLfs).await;
    let host = space.host.url("app").split('/').nth(2).unwrap().to_owned();
    let connection = running.link.connection.clone();
    tokio::spawn(async move {
        while let Ok((send, receive)) = connection.accept_bi().await {
            tokio::spawn(pass_on(send, receive, host.clone()));
        }
    });
    running
}

async fn pass_on(mut send: SendStream, mut receive: RecvStream, host: String) -> Option<()> {
    read_frame::<_, Outgoing>(&mut receive, MAX_REQUEST).await.ok()?;
    let request = read_frame::<_, Request>(&mut receive, MAX_REQUEST).await.ok()??;
    if !matches!(request.wanted, Wanted::GitGate {}) {
        return None;
    }
    write_frame(&mut send, &Reply::GitGate {}, MAX_AGENT_FRAME).await.ok()?;
    let mut host = TcpStream::connect(host).await.ok()?;
    copy_bidirectional(&mut join(receive, send), &mut host).await.ok().map(drop)
}

/// Runs a script in the space, and returns its output.
async fn output(running: &Running, script: &str) -> String {
    let outcome = run(&running.link, &shell(&format!("set -e; cd; {script}"))).await;
    let stderr = String::from_utf8_lossy(&outcome.stderr);
    assert_eq!(outcome.exit, Some(Exit::Code(0)), "{script}: {stderr}");
    String::from_utf8_lossy(&outcome.output).into_owned()
}

#[tokio::test]
async fn git_and_git_lfs_use_the_gate_as_soon_as_they_are_installed() {
    let Some(mut space) = Space::new().await else { return };
    let bin = space.home.path().join("bin");
    let install = |name: &str| symlink(program(name).unwrap(), bin.join(name)).unwrap();
    fs::remove_file(bin.join("git")).unwrap();
    let running = start(&mut space).await;
    assert_eq!(output(&running, "command -v git || echo none").await, "none\n");

    install("git");
    // Hooks test whether Git LFS is installed.
    let script = format!(
        "git init -q outer; cd outer; git submodule -q add {SPELLING} app
        git -C app remote get-url origin; git -c alias.has='!command -v git-lfs || echo none' has"
    );
    assert_eq!(output(&running, &script).await, format!("{SPELLING}\nnone\n"));

    install("git-lfs");
    let script = format!(
        "git lfs install --skip-repo >&2; git clone -q {SPELLING} app; sed q app/a.bin
        cd outer/app; git lfs pull; sed q a.bin"
    );
    assert_eq!(output(&running, &script).await, "large\nlarge\n");
}

#[tokio::test]
async fn git_finds_an_extension_as_soon_as_it_is_installed() {
    let Some(mut space) = Space::new().await else { return };
    let image = r#"git=$(readlink bin/git); rm bin/git; cp "$git" bin; mkdir -p lib/git-core
        ln -s "$("$git" --exec-path)/git-remote-http" lib/git-core"#;
    sh(space.home.path(), image);
    let running = start(&mut space).await;

    // Extensions find their files in both of these ways.
    let package = r#"cd lib/git-core; echo 'echo library' >git-later-lib
        printf '%s\n' '#!/bin/sh' '. git-later-lib' '. "$GIT_EXEC_PATH/git-later-lib"' >git-later
        chmod +x git-later"#;
    sh(space.home.path(), package);
    let script = r#"git later; . "$(git --exec-path)/git-later-lib""#;
    assert_eq!(output(&running, script).await, "library\n".repeat(3));
    assert!(output(&running, &format!("git ls-remote {SPELLING}")).await.contains("HEAD"));
}

#[tokio::test]
async fn a_pull_names_the_real_address_whatever_the_hooks_are() {
    let Some(mut space) = Space::new().await else { return };
    let running = start(&mut space).await;
    let script = format!(
        "git init -q -b own own; cd own; git config core.hooksPath .husky
        git config user.name anna; git config user.email anna@git.example
        git commit -q --allow-empty -m own
        git pull -q --no-rebase --no-edit --allow-unrelated-histories {NAMED} HEAD; git log -1 --format=%s"
    );
    assert_eq!(output(&running, &script).await, "Merge https://127.0.0.1:1/app into own\n");
}
