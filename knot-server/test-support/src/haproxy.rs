//! A real HAProxy that sends each request to the next server that is ready.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr, TcpStream},
    path::Path,
    process::{Child, Command, Stdio},
};

use crate::{engine::have, ports::port, wait::eventually};

/// A running HAProxy. It is stopped on drop.
pub struct HaProxy {
    pub address: SocketAddr,
    process: Child,
}

impl HaProxy {
    /// Starts HAProxy with its configuration in `directory`. Returns `None` if it is not installed.
    pub fn start(directory: &Path, servers: &[SocketAddr]) -> Option<Self> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port()));
        let mut config = format!(
            "global
                maxconn 400
            listen knot
                bind {address}
                mode http
                balance roundrobin
                option httpchk GET /readyz
                timeout connect 5s
                timeout client 1m
                timeout server 1m\n"
        );
        for (n, server) in servers.iter().enumerate() {
            config += &format!("server knot-{n} {server} check\n");
        }
        let file = directory.join("haproxy.cfg");
        fs::write(&file, config).unwrap();
        let process = Command::new("haproxy").arg("-f").arg(file).stderr(Stdio::null()).spawn();
        have("HAProxy", process.is_ok());
        let haproxy = Self { address, process: process.ok()? };
        eventually("HAProxy to listen", || TcpStream::connect(address).ok());
        Some(haproxy)
    }
}

impl Drop for HaProxy {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}
