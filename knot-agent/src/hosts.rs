//! The names of services in `/etc/hosts`. The home changes them while the space runs.

use std::{
    ffi::OsString,
    fs,
    io::{self, Write as _},
    net::{IpAddr, Ipv4Addr},
    process::ExitCode,
};

pub use knot_protocol::agent::workspace::SET_HOSTS;

/// The first argument that gives names their addresses. The second has words of the form `NAME:ADDRESS`.
pub const ADD_HOSTS: &str = "--add-hosts";
/// The variable with the host names that a system gets at its boot: words of the form `NAME:ADDRESS`.
pub(crate) const OF_BOOT: &str = "KNOT_BOOT_HOSTS";
/// The address of a service that does not run. A connection to it fails at once.
pub(crate) const NOWHERE: IpAddr = IpAddr::V4(Ipv4Addr::BROADCAST);
pub(crate) const FILE: &str = "/etc/hosts";

/// Gives the names in the arguments the address that comes first in them.
pub fn set(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let arguments: Vec<_> = arguments.filter_map(|one| one.into_string().ok()).collect();
    let Some((address, names)) = arguments.split_first() else { return ExitCode::FAILURE };
    exit_code(change(address, names))
}

/// Carries out [`ADD_HOSTS`].
pub fn add_all(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    exit_code(add(&arguments.next().unwrap_or_default().to_string_lossy()))
}

fn exit_code(written: io::Result<()>) -> ExitCode {
    written.map_or_else(
        |error| {
            writeln!(io::stderr(), "knot-agent: cannot change {FILE}: {error}").ok();
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

/// Gives names an address.
fn change(address: &str, names: &[String]) -> io::Result<()> {
    rewrite_mounted(FILE, |before| with_address(&before, address, names))
}

/// Like [`add`], and makes each name without an address reach nothing.
pub(crate) fn apply(words: &str) -> io::Result<()> {
    let complete = |word: &str| {
        if word.contains(':') { word.to_owned() } else { format!("{word}:{NOWHERE}") }
    };
    let words = Vec::from_iter(words.split_whitespace().map(complete));
    if words.is_empty() { Ok(()) } else { add(&words.join(" ")) }
}

/// Gives names their addresses. Each word has the form `NAME:ADDRESS`.
pub(crate) fn add(words: &str) -> io::Result<()> {
    rewrite_mounted(FILE, |before| {
        let pairs = words.split(' ').filter_map(|word| word.split_once(':'));
        pairs.fold(before, |hosts, (name, address)| {
            with_address(&hosts, address, &[name.to_owned()])
        })
    })
}

/// Changes a file that is a mount point, and so cannot be replaced. Readers must never find it empty.
pub(crate) fn rewrite_mounted(path: &str, edit: impl FnOnce(String) -> String) -> io::Result<()> {
    let mut file = fs::File::options().write(true).open(path)?;
    // The home and the agent may both change it.
    file.lock().ok();
    let after = edit(fs::read_to_string(path)?);
    file.write_all(after.as_bytes())?;
    file.set_len(after.len() as u64)
}

/// Returns the address that a name has in the file.
pub(crate) fn address_of(name: &str) -> Option<IpAddr> {
    let hosts = fs::read_to_string(FILE).ok()?;
    entries(&hosts).find(|(_, one)| *one == name).map(|(address, _)| address)
}

/// Returns each name in the text of the file, after its address.
pub(crate) fn entries(hosts: &str) -> impl Iterator<Item = (IpAddr, &str)> {
    let lines = hosts.lines().filter_map(|line| {
        let mut words = line.split('#').next()?.split_whitespace();
        let address: IpAddr = words.next()?.parse().ok()?;
        Some(words.map(move |name| (address, name)))
    });
    lines.flatten()
}

fn with_address(hosts: &str, address: &str, names: &[String]) -> String {
    let mut after = String::new();
    for line in hosts.lines() {
        let words: Vec<_> = line.split_whitespace().collect();
        let kept: Vec<_> =
            words.iter().copied().filter(|word| !names.iter().any(|name| name == word)).collect();
        match kept.len() {
            all if all == words.len() => after.extend([line, "\n"]),
            0 | 1 => {}
            _ => after.extend([&kept.join(" "), "\n"]),
        }
    }
    after + &format!("{address}\t{}\n", names.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_hosts_move() {
        let before = "127.0.0.1\tlocalhost\n127.0.0.1\tdb\n127.0.0.1 testdb cache\n";
        let after = with_address(before, "10.0.0.2", &["db".to_owned(), "testdb".to_owned()]);
        assert_eq!(after, "127.0.0.1\tlocalhost\n127.0.0.1 cache\n10.0.0.2\tdb testdb\n");
    }
}
