//! `knot ssh`: runs OpenSSH's client with all that it needs for a space, and changes nothing in `~/.ssh`.
//!
//! The connection ends in `knot ssh-proxy`. If a web proxy blocks its WebSocket, `ssh` signs in to a gateway with a key.

use std::{
    fs, io,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD, Engine as _};
use knot_api::{AddKey, Gateways, KeyRestriction, MAX_COPIES, Space, SshKeys, routes};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use crate::{
    acknowledgements::Copies,
    client::{Body, Client, Liveness, cause},
    config::ConfigDir,
    context::Context,
    ensure_running::{Entry, ensure_running},
    failure::{Exit, Failure},
    ssh_config,
    text::{clean, short_hex},
    websocket,
};

/// The directory, within that of the configuration, with a key for each API token.
const KEYS: &str = "ssh-keys";
/// The file, next to a key, that says that the account has had the key.
const ADDED: &str = "added";

/// Replaces this process by `ssh`, so it returns only a failure. `words` follow the host's name.
pub(crate) async fn run(context: &Context, name: &str, words: &[String]) -> Result<u8, Failure> {
    let client = context.client()?;
    let directory = context.config_dir.as_ref();
    let directory = directory.ok_or_else(|| Failure::local("HOME is not set"))?;
    let name = name.strip_suffix(".knot").unwrap_or(name);
    let space = client.get::<Space>(&routes::GET_SPACE.at([name])).await?.value;
    let gateways = ssh_config::gateways(&client).await?;
    let known_hosts = pin(directory, &gateways)?;
    let mut ssh = Command::new("ssh");
    let addresses = ssh_config::addresses(&gateways.gateways);
    let options = if reaches_proxy_route(&client, &space.id).await {
        ssh.envs(context.given_variables());
        ssh_config::proxy_options(&known_hosts, directory, &space.id, &addresses)
    } else {
        let mut options = ssh_config::gateway_options(&known_hosts, &addresses);
        match own_key(context, &client, directory, addresses.len()).await {
            Ok(key) => options.push(format!("IdentityFile={}", ssh_config::path_value(&key))),
            Err(failure) if failure.exit() == Exit::NotAllowed => eprintln!(
                "knot: your API token may not add an SSH key, which needs the scope `account`, so ssh \
                 tries your own keys; `knot exec` needs no key"
            ),
            Err(failure) => return Err(failure),
        }
        options
    };
    for option in options {
        ssh.args(["-o", &option]);
    }
    // A gateway reads the login name. The host's name selects the user's own settings.
    let host: String = space.name.matches(|c: char| c.is_alphanumeric() || c == '-').collect();
    ssh.args(["-l", &space.id, &format!("{}.knot", host.trim_start_matches('-'))]).args(words);
    let entry = if words.is_empty() { Entry::Interactive } else { Entry::Command };
    ensure_running(context, &client, space, entry).await?;
    Err(cannot_run("ssh", &ssh.exec()))
}

/// Returns whether the WebSocket that `knot ssh-proxy` needs can be opened. Some web proxies block it.
async fn reaches_proxy_route(client: &Client, space: &str) -> bool {
    let target = routes::OPEN_SSH.at([space]);
    websocket::open(client, &target, &[("resumed", "true")], Liveness::Silent).await.is_ok()
}

/// Writes the host key to a file of its own, so that commands for several clusters can run at once.
fn pin(directory: &ConfigDir, gateways: &Gateways) -> Result<PathBuf, Failure> {
    let line = ssh_config::known_hosts(&gateways.host_key);
    let name = format!("ssh-host-{}", short_digest(&line));
    let file = directory.file(&name);
    directory.write(&name, &line).map_err(|error| cannot_use(&file, &error))?;
    Ok(file)
}

/// Returns this machine's private key for the API token, and adds it to the account if necessary. The key
/// gets the scopes of the token, and ends with it.
async fn own_key(
    context: &Context,
    client: &Client,
    directory: &ConfigDir,
    gateways: usize,
) -> Result<PathBuf, Failure> {
    let pair = directory.file(KEYS).join(short_digest(client.token()));
    let (public, mark) = (pair.join("key.pub"), pair.join(ADDED));
    // Before the list, so that a concurrent command's new key is not taken for a removed one.
    let was_added = mark.exists();
    let known = client.get::<SshKeys>(&routes::LIST_KEYS.at([])).await?.value.keys;
    let read = || fs::read_to_string(&public).map_err(|error| cannot_use(&public, &error));
    let find = |line: &str| {
        let own = fingerprint(line)?;
        known.iter().find(|key| key.fingerprint == own)
    };
    // The user may have removed the key because it has leaked.
    if was_added && find(&read()?).is_none() {
        fs::remove_dir_all(&pair).map_err(|error| cannot_use(&pair, &error))?;
    }
    if !pair.exists() {
        generate(&pair)?;
    }
    let key = read()?;
    let added = find(&key);
    // If the account has the key without a token, adding it again ties it to this one.
    if added.is_none_or(|key| key.token.is_none()) {
        // ssh may reach any of the gateways next.
        let copies = Copies::new(Some((gateways as u64).min(MAX_COPIES)));
        let request = AddKey { key, restriction: KeyRestriction::default(), ends_with_token: true };
        let target = routes::ADD_KEY.at([]);
        context.client()?.with_copies(copies).execute(&target, Body::Json(&request)).await?;
        fs::write(&mark, "").map_err(|error| cannot_use(&mark, &error))?;
    }
    if added.is_none() {
        let public = clean(&public.display().to_string());
        eprintln!("knot: added the SSH key {public} to your account; it ends with your API token");
    }
    Ok(pair.join("key"))
}

/// Creates a directory with a key pair. Of concurrent commands, the first one wins.
fn generate(pair: &Path) -> Result<(), Failure> {
    let draft = pair.with_extension(Uuid::new_v4().to_string());
    fs::create_dir_all(&draft).map_err(|error| cannot_use(&draft, &error))?;
    let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let mut keygen = Command::new("ssh-keygen");
    keygen.args(["-q", "-t", "ed25519", "-N", "", "-C", &format!("knot-ssh@{machine}"), "-f"]);
    let result = match keygen.arg(draft.join("key")).stdin(Stdio::null()).output() {
        Err(error) => Err(cannot_run("ssh-keygen", &error)),
        Ok(output) if !output.status.success() => Err(Failure::local(format!(
            "ssh-keygen cannot create a key: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        ))),
        Ok(_) => match fs::rename(&draft, pair) {
            Err(error) if !pair.exists() => Err(cannot_use(pair, &error)),
            _ => Ok(()),
        },
    };
    // It is gone after a success.
    fs::remove_dir_all(&draft).ok();
    result
}

/// Deletes the private keys, because each signs in like a token. `knot ssh` creates new ones.
pub(crate) fn delete_keys(directory: &ConfigDir) -> Result<(), Failure> {
    let keys = directory.file(KEYS);
    match fs::remove_dir_all(&keys) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(cannot_use(&keys, &error)),
        _ => Ok(()),
    }
}

/// Returns a file name that stands for a text.
fn short_digest(text: &str) -> String {
    short_hex(&Sha256::digest(text), 8)
}

/// Returns the fingerprint of a public key, as `ssh-keygen -l` prints it.
fn fingerprint(line: &str) -> Option<String> {
    let key = BASE64_STANDARD.decode(line.split_whitespace().nth(1)?).ok()?;
    Some(format!("SHA256:{}", BASE64_STANDARD_NO_PAD.encode(Sha256::digest(key))))
}

pub(crate) fn cannot_run(program: &str, error: &io::Error) -> Failure {
    Failure::local(format!(
        "cannot run {program}: {}; install OpenSSH's client, or use `knot space terminal`",
        cause(error)
    ))
}

fn cannot_use(path: &Path, error: &io::Error) -> Failure {
    Failure::local(format!(
        "cannot use {}: {}; check its permissions",
        path.display(),
        cause(error)
    ))
}
