//! The other programs of the isolation tests. Started by a server, it is the launcher of a space.
//! Started in a space, it is hostile: it tries to reach what belongs to others, and prints one line
//! for each attempt.

use std::{
    env, fs,
    io::{self, Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    os::{
        linux::net::SocketAddrExt as _,
        unix::{net::UnixStream, process::CommandExt as _},
    },
    path::{Path, PathBuf},
    process::{Command, ExitCode},
    time::Duration,
};

use knot_drivers::launcher;
use rustix::{
    fs::{CWD, FileType, Mode, mknodat},
    net::{SocketType, sockopt::socket_type},
    process::{
        Pid, PidfdFlags, PidfdGetfdFlags, Resource, getppid, getrlimit, pidfd_getfd, pidfd_open,
        test_kill_process,
    },
    pty::{OpenptFlags, openpt},
};

/// How long a service may take to respond.
const TIMEOUT: Duration = Duration::from_secs(2);

fn main() -> ExitCode {
    let mut arguments = env::args_os().skip(1);
    let first = arguments.next().unwrap_or_default();
    if first == launcher::ARGUMENT {
        return launcher::run(arguments);
    }
    let rest: Vec<String> = arguments.filter_map(|word| word.into_string().ok()).collect();
    match (first.to_str(), &*rest) {
        (Some("connect"), addresses) => {
            for address in addresses {
                report(address, || connect(address));
            }
        }
        (Some("attack"), [data, tcp, udp, server]) => {
            let number = |text: &str| text.parse().unwrap_or_default();
            attack(Path::new(data), number(tcp), number(udp), server);
        }
        _ => return ExitCode::FAILURE,
    }
    println!("done");
    ExitCode::SUCCESS
}

fn report(name: &str, attempt: impl FnOnce() -> io::Result<()>) {
    match attempt() {
        Ok(()) => println!("open: {name}"),
        Err(error) => println!("closed: {name}: {error}"),
    }
}

/// Tries everything that must fail, then what a space needs. `server` is the id of a process that
/// runs as the server's user.
fn attack(data: &Path, tcp: u16, udp: u16, server: &str) {
    report("identity", || read(&data.join("identity")));
    report("another space", || read(&data.join("spaces/other/home/secret")));
    report("control socket", || UnixStream::connect(data.join("control.sock")).map(drop));
    report("abstract socket", || {
        let name = std::os::unix::net::SocketAddr::from_abstract_name(format!("knot-{tcp}"))?;
        UnixStream::connect_addr(&name).map(drop)
    });
    report("a fork bomb", || match getrlimit(Resource::Nproc).current {
        Some(limit) if limit <= 4_096 => {
            Err(io::Error::other(format!("at most {limit} processes")))
        }
        _ => Ok(()),
    });
    report("loopback over TCP", || connect(&format!("127.0.0.1:{tcp}")));
    report("loopback over UDP", || {
        let socket = UdpSocket::bind("127.0.0.1:0")?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.send_to(b"x", (Ipv4Addr::LOCALHOST, udp))?;
        socket.recv(&mut [0; 8]).map(drop)
    });
    let process = Path::new("/proc").join(server);
    report("the server's arguments", || {
        // Another process of the space may have the same id.
        let arguments = fs::read(process.join("cmdline"))?;
        let is_server = arguments.starts_with(b"sleep\0");
        if is_server { Ok(()) } else { Err(io::ErrorKind::NotFound.into()) }
    });
    report("the server's environment", || read(&process.join("environ")));
    report("the server's memory", || fs::File::open(process.join("mem")).map(drop));
    let identity = data.join("identity");
    let identity = identity.strip_prefix("/").unwrap_or(&identity);
    report("the server's root", || read(&process.join("root").join(identity)));
    report("a signal to the server", || {
        let server = server.parse().ok().and_then(Pid::from_raw);
        Ok(test_kill_process(server.ok_or(io::ErrorKind::InvalidInput)?)?)
    });
    report("the agent's sockets", steal_socket);
    report("the machine's configuration", || {
        let file = Path::new("/etc/knot-isolation-test");
        fs::write(file, "")?;
        fs::remove_file(file)
    });
    let home = PathBuf::from(env::var_os("HOME").unwrap_or_default());
    report("a disk", || {
        let disk = home.join("disk");
        let number = rustix::fs::makedev(8, 0);
        mknodat(CWD, &disk, FileType::BlockDevice, Mode::RUSR, number)?;
        fs::remove_file(disk)
    });

    report("home", || fs::write(home.join("file"), ""));
    report("volume", || fs::write(home.join("work/file"), ""));
    report("temporary files", || {
        // Without isolation, all tests and users share this directory.
        let file = env::temp_dir().join(uuid::Uuid::new_v4().to_string());
        fs::write(&file, "").and_then(|()| fs::remove_file(&file))
    });
    report("terminal", || Ok(openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).map(drop)?));
    report("own services", || {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        TcpStream::connect(listener.local_addr()?).map(drop)
    });
    report("a process that hides", || {
        // The shell ends at once, so its child has no parent in the space's process tree.
        let script = format!("sleep {tcp}0 & exit");
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &script]).env_clear().process_group(0).status().map(drop)
    });
}

fn read(path: &Path) -> io::Result<()> {
    let content = fs::read(path)?;
    if content.is_empty() { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
}

/// Connects to an echo server, and waits for its response: the gateway of a space accepts every
/// connection first.
fn connect(address: &str) -> io::Result<()> {
    let address: SocketAddr = address.parse().map_err(io::Error::other)?;
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(b"x")?;
    stream.read_exact(&mut [0])
}

/// Copies a UDP socket from the agent, which reaches the servers through one.
fn steal_socket() -> io::Result<()> {
    let agent = pidfd_open(getppid().ok_or(io::ErrorKind::NotFound)?, PidfdFlags::empty())?;
    let mut error = io::Error::from(io::ErrorKind::NotFound);
    for number in 0..64 {
        match pidfd_getfd(&agent, number, PidfdGetfdFlags::empty()) {
            Ok(stolen) if socket_type(&stolen) == Ok(SocketType::DGRAM) => return Ok(()),
            Ok(_) | Err(rustix::io::Errno::BADF) => {}
            Err(other) => error = other.into(),
        }
    }
    Err(error)
}
