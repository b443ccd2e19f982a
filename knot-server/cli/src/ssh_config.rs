//! `knot ssh-config`: prints or writes the OpenSSH configuration for reaching spaces by name. It
//! pins the cluster's host key and turns no check off.
//!
//! For `SPACE.knot`, `knot ssh-proxy` or a gateway may answer. So a second file pins the proxy's key under the same name.

use std::{
    env,
    ffi::OsStr,
    fs, io,
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use clap::Args;
use knot_input::text::{self, TextError};
use serde_json::json;

use super::client::Client;
use super::config::ConfigDir;
use super::context::Context;
use super::failure::Failure;
use knot_api::{Gateway, Gateways, routes};

/// Name under which `known_hosts` stores the host key that all servers share.
const HOST_KEY_ALIAS: &str = "knot-cluster";
/// Host name that stands for the first server that responds.
pub(crate) const ANY_SERVER: &str = "knot-servers";
/// The directory, within that of the configuration, with the host key of `knot ssh-proxy`.
const OWN_KEY: &str = "ssh-proxy";
/// The file in that directory that pins the key.
pub(crate) const OWN_PIN: &str = "known_hosts";
/// The setting with which `ssh` notices that its gateway is gone. A proxy's end needs none: it closes the pipes.
const KEEPALIVE: &str = "ServerAliveInterval 10";
/// The client chooses the cipher, and OpenSSH's first choice is much slower than AES-GCM on most CPUs. Before
/// OpenSSH 8.1, a configuration can only replace the whole list.
const CIPHERS: &str = "Ciphers aes256-gcm@openssh.com,chacha20-poly1305@openssh.com,aes256-ctr";
const BEGIN: &str = "# knot: begin (written by `knot ssh-config --write`)";
const END: &str = "# knot: end";

#[derive(Debug, Args)]
pub(crate) struct SshConfig {
    /// Write the configuration to ~/.ssh/knot_config, and include it in ~/.ssh/config
    #[arg(long)]
    write: bool,
}

/// Prints or writes the configuration.
pub(crate) async fn run(context: &Context, options: SshConfig) -> Result<(), Failure> {
    let client = context.client()?;
    let Gateways { host_key, gateways } = gateways(&client).await?;
    let ssh_dir = ssh_dir()?;
    let config_dir =
        context.config_dir.as_ref().ok_or_else(|| Failure::local("HOME is not set"))?;
    let config = config(&ssh_dir, &config_dir.file(OWN_KEY), &this_program(), &gateways);
    let known_hosts = known_hosts(&host_key);
    if !options.write {
        let result = json!({ "config": config, "known_hosts": known_hosts });
        return context.output.show(&result, |_| {
            format!("{config}\n# {}/knot_known_hosts:\n# {known_hosts}", ssh_dir.display())
        });
    }
    let written = write(&ssh_dir, &config, &known_hosts);
    written.map_err(|error| {
        let reason = super::client::cause(&error);
        Failure::local(format!("cannot write to {}: {reason}", ssh_dir.display()))
    })?;
    let result = json!({ "folder": ssh_dir });
    context
        .output
        .show(&result, |_| "Wrote ~/.ssh/knot_config; connect with `ssh SPACE.knot`\n".to_owned())
}

/// Returns the cluster's gateways. Fails if there is none.
pub(crate) async fn gateways(client: &Client) -> Result<Gateways, Failure> {
    let all = client.get::<Gateways>(&routes::GET_GATEWAYS.at([])).await?.value;
    match all.gateways.is_empty() {
        true => Err(Failure::local("no server of the cluster has an SSH gateway")),
        false => Ok(all),
    }
}

/// Returns the content of the file that pins a host key.
pub(crate) fn known_hosts(host_key: &str) -> String {
    format!("{HOST_KEY_ALIAS} {}\n", clean(host_key))
}

/// Returns the host key that a file from [`known_hosts`] pins.
pub(crate) fn pinned_key(file: &Path) -> Result<String, Failure> {
    let text = text::read_file(file).unwrap_or_default();
    let key = text.lines().find_map(|line| line.strip_prefix(HOST_KEY_ALIAS)?.strip_prefix(' '));
    key.map(str::to_owned).ok_or_else(|| {
        let file = file.display();
        Failure::local(format!("{file} has no host key: run `knot ssh-config --write` again"))
    })
}

/// Returns the addresses of gateways.
pub(crate) fn addresses(gateways: &[Gateway]) -> Vec<String> {
    gateways.iter().map(|gateway| gateway.address.clone()).collect()
}

/// Returns the values of `ssh -o` that lead to the first gateway that responds.
pub(crate) fn gateway_options(known_hosts: &Path, addresses: &[String]) -> Vec<String> {
    dial_settings(&this_program(), known_hosts, addresses)
}

/// Returns the values of `ssh -o` that lead to a space through `knot ssh-proxy`.
pub(crate) fn proxy_options(
    known_hosts: &Path,
    config_dir: &ConfigDir,
    space: &str,
    addresses: &[String],
) -> Vec<String> {
    let own_key = config_dir.file(OWN_KEY);
    proxy_settings(&this_program(), known_hosts, &own_key, &quoted(space), addresses)
}

fn dial_settings(knot: &Path, known_hosts: &Path, addresses: &[String]) -> Vec<String> {
    let own = [proxy_command(knot, "ssh-dial", addresses), "ProxyUseFdpass yes".to_owned()];
    own.into_iter().chain(pinning(&[known_hosts])).chain([KEEPALIVE.to_owned()]).collect()
}

/// `space` is a word for the shell, in which ssh expands percent signs.
fn proxy_settings(
    knot: &Path,
    known_hosts: &Path,
    own_key: &Path,
    space: &str,
    addresses: &[String],
) -> Vec<String> {
    let [file, directory] = [known_hosts, own_key].map(|path| quoted(&path.to_string_lossy()));
    let words = format!("ssh-proxy --known-hosts {file} --own-key {directory} {space}");
    let own = [
        proxy_command(knot, &words, addresses),
        "ProxyUseFdpass no".to_owned(),
        CIPHERS.to_owned(),
    ];
    let own_pin = own_key.join(OWN_PIN);
    own.into_iter().chain(pinning(&[known_hosts, own_pin.as_path()])).collect()
}

/// Returns the settings that accept only the host keys in these files.
fn pinning(files: &[&Path]) -> [String; 4] {
    let files: Vec<_> = files.iter().copied().map(path_value).collect();
    [
        format!("HostKeyAlias {HOST_KEY_ALIAS}"),
        format!("UserKnownHostsFile {}", files.join(" ")),
        "HostKeyAlgorithms ssh-ed25519".to_owned(),
        "StrictHostKeyChecking yes".to_owned(),
    ]
}

/// Returns a path as the value of a setting, in which ssh expands percent signs.
pub(crate) fn path_value(path: &Path) -> String {
    format!("\"{}\"", clean(&path.display().to_string()).replace('%', "%%"))
}

fn this_program() -> PathBuf {
    let name = env::args_os().next().unwrap_or_default();
    started_path(&name, &env::var_os("PATH").unwrap_or_default())
}

/// Returns the path under which this program was started. Unlike `current_exe`, it does not follow
/// links: `knot` may be a link to `knot-server`, which is the `knot` command only under that name.
///
/// `name` is the program's `argv[0]`, and `search_path` the value of `PATH`.
pub(crate) fn started_path(name: &OsStr, search_path: &OsStr) -> PathBuf {
    let path = if name.as_encoded_bytes().contains(&b'/') {
        Some(PathBuf::from(name))
    } else {
        env::split_paths(search_path).map(|dir| dir.join(name)).find(|path| is_executable(path))
    };
    path.and_then(|path| std::path::absolute(path).ok()).unwrap_or_else(|| "knot".into())
}

fn is_executable(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

fn ssh_dir() -> Result<PathBuf, Failure> {
    let home = env::var_os("HOME").filter(|home| !home.is_empty());
    let home = home.ok_or_else(|| Failure::local("HOME is not set".to_owned()))?;
    Ok(Path::new(&home).join(".ssh"))
}

/// Removes characters with which a value from a server could end its line or quotes.
fn clean(text: &str) -> String {
    text.chars().filter(|c| !c.is_control() && *c != '"').collect()
}

fn split_address(address: &str) -> (String, String) {
    let address = clean(address).replace(' ', "");
    let (host, port) = address.rsplit_once(':').unwrap_or((&address, "2222"));
    // ssh would expand the percent sign before the interface of an IPv6 address.
    (host.trim_matches(['[', ']']).replace('%', "%%"), port.to_owned())
}

/// Returns the configuration: a block for each server, one for the first that responds if there are
/// several, and one for the names of spaces. `knot` is the path of this program, and `own_key` the
/// directory of its host key.
fn config(ssh_dir: &Path, own_key: &Path, knot: &Path, gateways: &[Gateway]) -> String {
    let (known_hosts, addresses) = (ssh_dir.join("knot_known_hosts"), addresses(gateways));
    let lines = |settings: &[String]| format!("    {}\n", settings.join("\n    "));
    let pinned = lines(&pinning(&[known_hosts.as_path()]));
    let mut text = String::new();
    for gateway in gateways {
        let (host, port) = split_address(&gateway.address);
        let name = clean(&gateway.server).replace(' ', "-");
        text.push_str(&format!(
            "# `ssh SPACE@{name}.knot-server`\nHost {name}.knot-server\n    HostName {host}\n    Port {port}\n{pinned}    {KEEPALIVE}\n\n"
        ));
    }
    if gateways.len() > 1 {
        text.push_str(&format!(
            "# `ssh SPACE@{ANY_SERVER}`, through the first server that responds\nHost {ANY_SERVER}\n{}\n",
            lines(&dial_settings(knot, &known_hosts, &addresses))
        ));
    }
    let settings = lines(&proxy_settings(knot, &known_hosts, own_key, "'%h'", &addresses));
    text.push_str(&format!(
        "# `ssh SPACE.knot`, and `ssh USER+SPACE.knot` for spaces that others share with you\nHost *.knot\n{settings}"
    ));
    text
}

/// Returns the `ProxyCommand` with these words of knot. A shell runs it, after ssh has replaced its percent signs.
fn proxy_command(knot: &Path, words: &str, addresses: &[String]) -> String {
    let addresses: Vec<_> = addresses.iter().map(|address| quoted(address)).collect();
    format!("ProxyCommand {} {words} {}", quoted(&knot.to_string_lossy()), addresses.join(" "))
}

/// Returns a text as one word of a `ProxyCommand`.
fn quoted(word: &str) -> String {
    format!("'{}'", clean(word).replace('\'', r"'\''").replace('%', "%%"))
}

fn write(ssh_dir: &Path, config: &str, known_hosts: &str) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(ssh_dir)?;
    replace(&ssh_dir.join("knot_known_hosts"), known_hosts.as_bytes())?;
    let file = ssh_dir.join("knot_config");
    let before = text::decode(&read(&file)?).map_err(|error| in_file(&file, error))?;
    replace(&file, replace_block(&before, config).as_bytes())?;
    let main = ssh_dir.join("config");
    match with_include(&read(&main)?).map_err(|error| in_file(&main, error))? {
        Some(text) => replace(&main, &text),
        None => Ok(()),
    }
}

const INCLUDE: &str = "Include knot_config";

/// Returns the user's configuration with [`INCLUDE`]; `None` if it needs no change. Its bytes stay as
/// they are, unless it has a byte order mark, which OpenSSH cannot read.
fn with_include(before: &[u8]) -> Result<Option<Vec<u8>>, TextError> {
    let has_mark = matches!(before, [0xef, 0xbb, 0xbf, ..] | [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
    let text = if has_mark { text::decode(before)?.into_bytes() } else { before.to_vec() };
    let is_include = |line: &[u8]| line.trim_ascii().eq_ignore_ascii_case(INCLUDE.as_bytes());
    if text.split(|byte| *byte == b'\n').any(is_include) {
        return Ok(has_mark.then_some(text));
    }
    // At the top: after a Host line, it would apply to that host only.
    let gap = if text.is_empty() { "\n" } else { "\n\n" };
    Ok(Some([INCLUDE.as_bytes(), gap.as_bytes(), &text].concat()))
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    match fs::File::open(path).map_err(TextError::from).and_then(text::read_bytes) {
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        read => read.map_err(|error| in_file(path, error)),
    }
}

fn in_file(path: &Path, error: TextError) -> io::Error {
    io::Error::other(format!("cannot read {}: {error}", path.display()))
}

/// Replaces the text between the markers. If there are none, appends the text with markers.
fn replace_block(before: &str, text: &str) -> String {
    let block = format!("{BEGIN}\n{text}{END}\n");
    let found = before.split_once(BEGIN).and_then(|(above, rest)| {
        let (_, below) = rest.split_once(END)?;
        Some(format!("{above}{block}{}", below.strip_prefix('\n').unwrap_or(below)))
    });
    found.unwrap_or_else(|| match before {
        "" => block,
        before => format!("{}\n\n{block}", before.trim_end()),
    })
}

/// Replaces a file atomically. If it is a symbolic link, replaces its target.
fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let draft = path.with_extension("knot-new");
    let mut options = fs::OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&draft)?;
    io::Write::write_all(&mut file, bytes)?;
    file.sync_all()?;
    fs::rename(&draft, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writing_twice_changes_nothing_and_keeps_other_settings() {
        let home = tempfile::tempdir().unwrap();
        let ssh_dir = home.path().join(".ssh");
        fs::create_dir(&ssh_dir).unwrap();
        fs::write(ssh_dir.join("config"), "Host other\n    Port 2\n").unwrap();
        fs::write(ssh_dir.join("knot_config"), "# mine\n").unwrap();
        let gateways = [Gateway { server: "a".to_owned(), address: "host:2222".to_owned() }];
        let config = config(&ssh_dir, Path::new("/k"), Path::new("/bin/knot"), &gateways);
        write(&ssh_dir, &config, "k\n").unwrap();
        let all = || {
            ["config", "knot_config", "knot_known_hosts"]
                .map(|name| fs::read_to_string(ssh_dir.join(name)).unwrap())
        };
        let once = all();
        write(&ssh_dir, &config, "k\n").unwrap();
        assert_eq!(all(), once);
        assert_eq!(once[0], "Include knot_config\n\nHost other\n    Port 2\n");
        assert!(once[1].starts_with("# mine\n\n# knot: begin"), "{}", once[1]);
        assert!(!once[1].contains("StrictHostKeyChecking no"));
        write(&ssh_dir, "changed\n", "k\n").unwrap();
        assert!(all()[1].contains("\nchanged\n") && !all()[1].contains("HostName"));
    }

    #[test]
    fn the_bytes_of_the_users_configuration_stay() {
        let latin = b"# B\xfcro\r\nHost x\r\n";
        let written = with_include(latin).unwrap().unwrap();
        assert_eq!(written, [b"Include knot_config\n\n".as_slice(), latin].concat());
        assert_eq!(with_include(&written).unwrap(), None);
        assert_eq!(with_include(b"include knot_config\r\n").unwrap(), None);
        let marked = with_include("\u{feff}Host x\n".as_bytes()).unwrap().unwrap();
        assert_eq!(marked, b"Include knot_config\n\nHost x\n");
    }

    #[test]
    fn the_program_is_found_under_the_name_it_was_started_with() {
        let dir = tempfile::tempdir().unwrap();
        let [first, second, third] = ["first", "second", "third"].map(|name| dir.path().join(name));
        fs::create_dir_all(first.join("knot")).unwrap();
        fs::create_dir(&second).unwrap();
        fs::write(second.join("knot"), "not executable").unwrap();
        fs::create_dir(&third).unwrap();
        std::os::unix::fs::symlink("/bin/sh", third.join("knot")).unwrap();
        let started = |name: &str, dirs: &[&Path]| {
            started_path(OsStr::new(name), &env::join_paths(dirs).unwrap())
        };
        let all: [&Path; 3] = [&first, &second, &third];
        assert_eq!(started("knot", &all), third.join("knot"));
        assert_eq!(started("knot", &all[..2]), Path::new("knot"));
        assert_eq!(started("", &all), Path::new("knot"));
        assert_eq!(started("/opt/knot", &all), Path::new("/opt/knot"));
        assert_eq!(started("./bin/knot", &all), env::current_dir().unwrap().join("bin/knot"));
    }

    #[test]
    fn spaces_have_the_proxy_and_several_servers_the_dialler() {
        let gateway = |name: &str| Gateway {
            server: name.to_owned(),
            address: format!("{name}.example:2222"),
        };
        let knot = Path::new("/opt/100% knot's/knot");
        let one = config(Path::new("/f"), Path::new("/k"), knot, &[gateway("a")]);
        assert!(one.contains("ssh-proxy") && !one.contains("ssh-dial"), "{one}");
        let two = config(Path::new("/f"), Path::new("/k"), knot, &[gateway("a"), gateway("b")]);
        let command = r"    ProxyCommand '/opt/100%% knot'\''s/knot' ssh-dial 'a.example:2222' 'b.example:2222'";
        assert!(two.lines().any(|line| line == command), "{two}");
        let (servers, spaces) = two.split_once("Host *.knot\n").unwrap();
        let spaces: Vec<_> = spaces.lines().map(str::trim).collect();
        for setting in [
            r"ProxyCommand '/opt/100%% knot'\''s/knot' ssh-proxy --known-hosts '/f/knot_known_hosts' --own-key '/k' '%h' 'a.example:2222' 'b.example:2222'",
            r#"UserKnownHostsFile "/f/knot_known_hosts" "/k/known_hosts""#,
            "StrictHostKeyChecking yes",
        ] {
            assert!(spaces.contains(&setting), "{setting}: {two}");
        }
        assert!(!servers.contains("/k/"), "a gateway must not pass with this machine's key: {two}");
    }

    #[test]
    fn ipv6_addresses_have_brackets_only_before_a_port() {
        let gateways = ["[fd00::1]:22", "[fe80::1%2]:23"]
            .map(|address| Gateway { server: "a".to_owned(), address: address.to_owned() });
        let text = config(Path::new("/f"), Path::new("/k"), Path::new("/knot"), &gateways);
        assert!(text.contains("HostName fd00::1\n    Port 22\n    HostKeyAlias "), "{text}");
        assert!(text.contains("HostName fe80::1%%2\n"), "{text}");
        assert!(text.contains("ssh-dial '[fd00::1]:22' '[fe80::1%%2]:23'\n"), "{text}");
    }

    #[test]
    fn values_from_a_server_cannot_inject_commands_or_lines() {
        let gateways = ["x\nProxyCommand touch", "y"].map(|server| Gateway {
            server: server.to_owned(),
            address: "h'; touch '\n%h:1".to_owned(),
        });
        let text = config(Path::new("/f"), Path::new("/k"), Path::new("/bin/knot"), &gateways);
        let commands: Vec<&str> =
            text.lines().filter(|line| line.trim().starts_with("ProxyCommand")).collect();
        let address = r"'h'\''; touch '\''%%h:1'";
        assert_eq!(commands.len(), 2, "{text}");
        assert_eq!(
            commands[0],
            format!("    ProxyCommand '/bin/knot' ssh-dial {address} {address}")
        );
        assert!(commands[1].ends_with(&format!(" '%h' {address} {address}")), "{text}");
    }
}
