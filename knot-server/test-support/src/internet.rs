//! An internet for the first two machines of a [`Switch`]: a name server, a host of packages, and a host that
//! counts the packets that reach it.

use std::{
    fs,
    io::Read as _,
    net::{IpAddr, Ipv4Addr, UdpSocket},
    process::{Command, Stdio},
    sync::Arc,
    thread,
};

use parking_lot::Mutex;
use tempfile::TempDir;

use crate::{
    commands::{Process, on, succeed},
    namespaces::{Switch, run},
};

/// The address of the name server.
pub const NAME_SERVER: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 254);
/// The public address of the test itself.
pub const PUBLIC: IpAddr = IpAddr::V4(OWN);
/// The public address of the third machine.
pub const STRANGER: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 66);
const OWN: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 10);

/// The addresses of names by their first label. All other names lead to [`PUBLIC`].
const HOSTS: [(&str, Ipv4Addr); 6] = [
    ("alpha", Ipv4Addr::new(10, 0, 0, 1)),
    ("beta", Ipv4Addr::new(10, 0, 0, 2)),
    ("gamma", Ipv4Addr::new(10, 0, 0, 3)),
    ("stranger", STRANGER),
    ("private", Ipv4Addr::new(10, 0, 0, 3)),
    ("loopback", Ipv4Addr::LOCALHOST),
];

/// The hosts. They are stopped on drop.
pub struct Internet {
    /// The certificate of `*.packages.example`, as PEM.
    pub certificate: String,
    queries: Arc<Mutex<Vec<String>>>,
    stranger: Vec<String>,
    _packages: Process,
    directory: TempDir,
}

impl Internet {
    /// Starts the hosts. `packages.py` in this crate's directory says what `*.packages.example` serves.
    pub fn start(switch: &Switch) -> Self {
        let stranger = switch.prefix(2);
        run(&format!("ip address add {OWN}/24 dev switch"));
        run(&format!("{} ip address add {STRANGER}/24 dev eth0", stranger.join(" ")));
        for machine in [0, 1] {
            run(&format!("{} ip route add default dev eth0", switch.prefix(machine).join(" ")));
        }
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("resolv.conf"), format!("nameserver {NAME_SERVER}\n"))
            .unwrap();
        let (socket, queries) = (UdpSocket::bind((NAME_SERVER, 53)).unwrap(), Arc::default());
        let seen = Arc::clone(&queries);
        thread::spawn(move || serve_names(&socket, &seen));
        let mut packages = Command::new("python3");
        packages.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/packages.py")).arg(OWN.to_string());
        let mut packages =
            Process(packages.current_dir(&directory).stdout(Stdio::piped()).spawn().unwrap());
        packages.0.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        let certificate = fs::read_to_string(directory.path().join("certificate.pem")).unwrap();
        Self { certificate, queries, stranger, _packages: packages, directory }
    }

    /// Returns the beginning of a command line that runs a program with this name server, and with mounts of its own.
    pub fn prefix(&self) -> Vec<String> {
        let file = self.directory.path().join("resolv.conf");
        let script = r#"mount --bind "$0" /etc/resolv.conf && exec "$@""#;
        ["unshare", "--mount", "sh", "-c", script, file.to_str().unwrap()].map(str::to_owned).into()
    }

    /// Returns the names that the name server was asked for.
    pub fn queries(&self) -> Vec<String> {
        self.queries.lock().clone()
    }

    /// Returns how many TCP, UDP and ICMP packets have reached the third machine, at any address and port.
    pub fn packets_of_stranger(&self) -> u64 {
        let text = String::from_utf8(succeed(on(&self.stranger, "cat").arg("/proc/net/snmp"), &[]))
            .unwrap();
        let lines = Vec::from_iter(text.lines());
        let counters = lines.chunks(2).flat_map(|pair| pair[0].split(' ').zip(pair[1].split(' ')));
        let counts = counters
            .filter(|(name, _)| ["InSegs", "InDatagrams", "NoPorts", "InMsgs"].contains(name));
        counts.map(|(_, count)| count.parse::<u64>().unwrap()).sum()
    }
}

impl Drop for Internet {
    fn drop(&mut self) {
        UdpSocket::bind((NAME_SERVER, 0))
            .and_then(|socket| socket.send_to(&[], (NAME_SERVER, 53)))
            .ok();
    }
}

/// Answers queries for IPv4 addresses until an empty datagram arrives.
fn serve_names(socket: &UdpSocket, seen: &Mutex<Vec<String>>) {
    const HEADER: usize = 12;
    let mut query = [0; 1_500];
    while let Ok((1.., client)) = socket.recv_from(&mut query) {
        let (mut labels, mut at) = (Vec::new(), HEADER);
        while let length @ 1.. = usize::from(query[at]) {
            labels.push(String::from_utf8_lossy(&query[at + 1..][..length]).to_lowercase());
            at += 1 + length;
        }
        seen.lock().push(labels.join("."));
        let host =
            HOSTS.into_iter().find(|(name, _)| labels.first().is_some_and(|first| first == name));
        // The question ends with its type and its class.
        let (question, wants_address) = (&query[HEADER..at + 5], query[at + 1..at + 3] == [0, 1]);
        let mut reply =
            [&query[..2], &[0x81, 0x80, 0, 1, 0, wants_address.into(), 0, 0, 0, 0], question]
                .concat();
        if wants_address {
            // The name of the question, its type and class, no time to live, and four bytes.
            reply.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
            reply.extend(host.map_or(OWN, |(_, address)| address).octets());
        }
        socket.send_to(&reply, client).ok();
    }
}
