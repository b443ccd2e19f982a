//! The inside of a space that has a [gate](knot_protocol::agent::gate).
//!
//! The proxy's variables lead programs to it, and `java` translates them for Java. Plain `ssh`
//! follows only in a container that starts as root and has `/etc/ssh/ssh_config.d`.

use std::{
    env,
    ffi::{OsStr, OsString},
    fs,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{Ipv4Addr, Shutdown, TcpStream},
    path::Path,
    process::ExitCode,
    thread,
};

use knot_protocol::{
    agent::{
        Launch, ServerAddress,
        gate::{PORT, alias, aliases, proxy},
    },
    net::families::has_route,
};

use crate::{addresses, processes::is_init, program::Environment};

pub use knot_gate::container::run;
pub use knot_protocol::agent::gate::ARGUMENT;

/// The first argument with which the agent's program is the `ProxyCommand` of `ssh`. The host and the port follow.
pub const TUNNEL: &str = "--tunnel";
/// Maximum size of the gate's reply, in bytes.
const MAX_REPLY: u64 = 4 << 10;

/// Returns the function that replaces the addresses of servers by those that work in this space.
pub(crate) fn addressing(launch: &Launch) -> impl Fn(&mut Vec<ServerAddress>) + use<> {
    let Launch { host, has_gate, .. } = *launch;
    let home = launch.servers.first().cloned();
    move |servers| match has_gate {
        true => servers.iter_mut().for_each(|one| {
            (one.address, one.host_name) = (alias(one.id), None);
            one.candidates = aliases(one.id).skip(1).collect();
        }),
        false => addresses::adapt(servers, home.as_ref(), host, has_route),
    }
}

/// Leads plain `ssh` in a container to the gate. `ssh` reads no variable, so this needs a file of the system.
pub(crate) fn configure_ssh(environment: &Environment) {
    // Outside a container, `/etc` belongs to the machine.
    let agent = env::current_exe().ok().filter(|file| is_init() && file.starts_with("/.knot"));
    if let Some(text) = agent.and_then(|agent| ssh_config(environment, &agent))
        && let Err(error) = fs::write("/etc/ssh/ssh_config.d/knot-gate.conf", text)
    {
        tracing::debug!(%error, "plain `ssh` does not use the gate");
    }
}

/// Returns the settings for `ssh`, if the space has a gate. They check that again, because the file may outlast the gate.
fn ssh_config(environment: &Environment, agent: &Path) -> Option<String> {
    let value = |name: &str| environment.get(OsStr::new(name)).and_then(|value| value.to_str());
    let gate = value("https_proxy").filter(|value| *value == proxy())?;
    let is_plain = |name: &&str| {
        name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte))
    };
    let names = value("no_proxy")?.split(',').filter(is_plain);
    let hosts = names.fold("*,!127.*".to_owned(), |all, name| all + ",!" + name);
    Some(format!(
        "Match host {hosts} exec \"test x$https_proxy = x{gate}\"\nProxyCommand {} {TUNNEL} %h %p\n",
        agent.display()
    ))
}

/// Connects stdin and stdout to a host, through the gate.
pub fn tunnel(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let words: Vec<_> = arguments.map(|word| word.to_string_lossy().into_owned()).collect();
    let copied = match words.as_slice() {
        [host, port] if host.contains(':') => copy_through(&format!("[{host}]:{port}")),
        [host, port] => copy_through(&format!("{host}:{port}")),
        _ => Err(io::Error::other(format!("knot: expected {TUNNEL} HOST PORT"))),
    };
    copied.map_or_else(
        |error| {
            let _ = writeln!(io::stderr(), "{error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

fn copy_through(to: &str) -> io::Result<()> {
    let mut gate = TcpStream::connect((Ipv4Addr::LOCALHOST, PORT))?;
    gate.set_nodelay(true)?;
    gate.write_all(format!("CONNECT {to} HTTP/1.1\r\n\r\n").as_bytes())?;
    let (mut replies, mut head) =
        (BufReader::new(gate.try_clone()?).take(MAX_REPLY), String::new());
    while !head.ends_with("\r\n\r\n") && replies.read_line(&mut head)? > 0 {}
    if !head.starts_with("HTTP/1.1 200") {
        return Err(io::Error::other(io::read_to_string(replies)?.trim_end().to_owned()));
    }
    thread::Builder::new().spawn(move || {
        let _ = io::copy(&mut io::stdin().lock(), &mut gate);
        gate.shutdown(Shutdown::Write)
    })?;
    let (mut replies, mut stdout) = (replies.into_inner(), io::stdout().lock());
    loop {
        let chunk = replies.fill_buf()?;
        let length = chunk.len();
        if length == 0 {
            return Ok(());
        }
        stdout.write_all(chunk)?;
        stdout.flush()?;
        replies.consume(length);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn ssh_uses_the_gate_except_for_the_space_itself() {
        let mut all = BTreeMap::new();
        knot_protocol::agent::gate::add_variables(&mut all, [&"db".to_owned()]);
        let all: Environment =
            all.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        let ssh = ssh_config(&all, Path::new("/agent")).unwrap();
        assert!(ssh.contains(",!db exec") && ssh.ends_with("/agent --tunnel %h %p\n"), "{ssh}");
        assert_eq!(ssh_config(&Environment::new(), Path::new("/agent")), None);
    }
}
