//! The attendant: a small process in each service that has an address of its own.
//!
//! It accepts one connection, from the agent of its space. Each request is a line with the host names to withdraw.
//! The response lists the sockets that listen: their number as `u16`, and for each the inode as `u64` and the port.
//! The connection ends with the service, before an engine can give its address to another container.

use std::{
    env,
    ffi::OsString,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener},
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::process::CommandExt as _,
    },
    process::{Command, ExitCode, Stdio},
};

use knot_protocol::agent::query::MAX_LISTENERS;

use crate::{hosts, listeners};

/// The first argument that starts an attendant, and prints its port. The address of the space follows, and then the
/// address and the names of the service.
pub const ARGUMENT: &str = "--attend";
/// Maximum length of a request, in bytes.
const MAX_REQUEST: u64 = 64 << 10;

/// Starts an attendant. With only the address of the space, this process is the attendant, and stdin is its socket.
pub fn run(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let arguments: Vec<_> = arguments.filter_map(|one| one.into_string().ok()).collect();
    let Some(Ok(space)) = arguments.first().map(|first| first.parse::<IpAddr>()) else {
        return ExitCode::FAILURE;
    };
    if let [_, address, names @ ..] = arguments.as_slice() {
        let started = hosts::change(address, names).and_then(|()| start(space));
        if let Err(error) = started.and_then(|port| writeln!(io::stdout(), "{port}")) {
            writeln!(io::stderr(), "knot-agent: cannot attend the service: {error}").ok();
            return ExitCode::FAILURE;
        }
    } else if let Ok(socket) = io::stdin().as_fd().try_clone_to_owned() {
        // Stdin would keep the port open.
        rustix::stdio::dup2_stdin(io::stdout()).ok();
        // Its parent is the service's first process, and PostgreSQL restarts if any child fails.
        serve(socket.into(), space).ok();
    }
    ExitCode::SUCCESS
}

fn start(space: IpAddr) -> io::Result<u16> {
    let any: IpAddr =
        if space.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let listener = TcpListener::bind((any, 0))?;
    let port = listener.local_addr()?.port();
    let mut command = Command::new(env::current_exe()?);
    command.arg(ARGUMENT).arg(space.to_string()).env_clear().current_dir("/").process_group(0);
    command.stdin(OwnedFd::from(listener)).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().map(|_| port)
}

fn serve(listener: TcpListener, space: IpAddr) -> io::Result<()> {
    let mut stream = loop {
        let (stream, peer) = listener.accept()?;
        if peer.ip() == space {
            break BufReader::new(stream);
        }
    };
    drop(listener);
    loop {
        let mut line = String::new();
        if (&mut stream).take(MAX_REQUEST).read_line(&mut line)? == 0 {
            return Ok(());
        }
        hosts::withdraw(&Vec::from_iter(line.split_whitespace().map(str::to_owned))).ok();
        let mut sockets = listeners::sockets();
        sockets.retain(|(_, address)| !address.ip().is_loopback());
        sockets.truncate(2 * MAX_LISTENERS);
        let count = u16::try_from(sockets.len()).map_err(io::Error::other)?;
        let mut response = count.to_be_bytes().to_vec();
        for (inode, address) in sockets {
            response.extend(inode.to_be_bytes().into_iter().chain(address.port().to_be_bytes()));
        }
        stream.get_mut().write_all(&response)?;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::neighbours::Neighbours;

    #[tokio::test]
    async fn an_attendant_reports_the_ports_that_the_space_can_reach() {
        let bind = |host: Ipv4Addr| TcpListener::bind((host, 0)).unwrap();
        let [own, open, hidden] =
            [Ipv4Addr::LOCALHOST, Ipv4Addr::UNSPECIFIED, Ipv4Addr::LOCALHOST].map(bind);
        let port = |listener: &TcpListener| listener.local_addr().unwrap().port();
        let service = json!({"name": "web", "address": "127.0.0.1", "attendant": port(&own)});
        let space = IpAddr::from(Ipv4Addr::LOCALHOST);
        std::thread::spawn(move || serve(own, space));
        let all =
            Neighbours::start(serde_json::from_value(json!({"services": [service]})).unwrap());
        assert_eq!(all.address_for(port(&open)).await, Some(space));
        assert_eq!(all.address_for(port(&hidden)).await, None);
    }
}
