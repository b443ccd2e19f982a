//! Real load balancers with the configurations of `docs/examples`.
//!
//! Tests use them without TLS. Most send each request to the next server, which is the harder case.

use std::{
    fs::{self, File},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command},
};

use crate::{engine::have, logs::print_if_failed, ports::port, wait::eventually};

#[derive(Clone, Copy, Debug)]
pub enum Product {
    HaProxy,
    Nginx,
    Caddy,
}

/// A running load balancer. It is stopped on drop.
pub struct Balancer {
    pub address: SocketAddr,
    process: Child,
    log: PathBuf,
}

impl Balancer {
    /// Starts a balancer with its files in `directory`. Returns `None` if it is not installed.
    pub fn start(product: Product, directory: &Path, servers: [SocketAddr; 3]) -> Option<Self> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port()));
        let (command, config) = product.configure(address);
        let (hashing, in_turn) = match product {
            Product::HaProxy => ("balance hdr(Knot-Route)", "balance roundrobin"),
            Product::Nginx => ("hash ", "#"),
            Product::Caddy => ("lb_policy header Knot-Route", "lb_policy round_robin"),
        };
        assert!(config.contains(hashing), "{config}");
        Self::run(command, config.replace(hashing, in_turn), address, directory, servers)
    }

    /// Like [`Balancer::start`], but chooses servers as the recipe does. It listens on all addresses,
    /// so the test needs a network of its own.
    pub fn start_hashing(
        product: Product,
        directory: &Path,
        servers: [SocketAddr; 3],
    ) -> Option<Self> {
        let address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, port()));
        let (command, config) = product.configure(address);
        // Caddy would serve only this host name.
        Self::run(command, config.replace("http://0.0.0.0", "http://"), address, directory, servers)
    }

    fn run(
        command: &[&str],
        mut config: String,
        address: SocketAddr,
        directory: &Path,
        servers: [SocketAddr; 3],
    ) -> Option<Self> {
        for (n, server) in (1..).zip(servers) {
            config = config.replace(&format!("10.0.0.{n}:3000"), &server.to_string());
        }
        let [file, log] = ["balancer.conf", "balancer.log"].map(|name| directory.join(name));
        fs::write(&file, config).unwrap();
        let process = Command::new(command[0])
            .args(&command[1..])
            .arg(file)
            .current_dir(directory)
            .env("HOME", directory)
            .stderr(File::create(&log).unwrap())
            .spawn();
        have(command[0], process.is_ok());
        let mut balancer = Self { address, process: process.ok()?, log };
        eventually("the load balancer to listen", || {
            assert_eq!(balancer.process.try_wait().unwrap(), None);
            TcpStream::connect(address).ok()
        });
        Some(balancer)
    }
}

impl Product {
    /// Returns the command line without the file's name, and the content of that file.
    fn configure(self, address: SocketAddr) -> (&'static [&'static str], String) {
        match self {
            Self::HaProxy => {
                let config = include_str!("../../../docs/examples/haproxy.cfg")
                    .replace(":443 ssl", &format!("{address} #"))
                    .replace("bind :2222", &format!("bind 127.0.0.1:{}", port()));
                (&["haproxy", "-n", "400", "-f"], config)
            }
            Self::Nginx => {
                let config = include_str!("../../../docs/examples/nginx.conf")
                    .replace("443 ssl http2", &address.to_string())
                    .replace("ssl_certificate", "#");
                let main = "daemon off; master_process off; pid nginx.pid; events {}";
                (
                    &["nginx", "-p", ".", "-e", "stderr", "-c"],
                    format!("{main} http {{ access_log off; {config} }}"),
                )
            }
            Self::Caddy => {
                let config = include_str!("../../../docs/examples/Caddyfile")
                    .replace("knot.example.org, *.spaces.example.org", &format!("http://{address}"))
                    .replace("tls ", "#");
                (
                    &["caddy", "run", "--adapter", "caddyfile", "--config"],
                    format!("{{\nadmin off\n}}\n{config}"),
                )
            }
        }
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        print_if_failed("load balancer", &self.log);
        self.process.kill().ok();
        self.process.wait().ok();
    }
}
