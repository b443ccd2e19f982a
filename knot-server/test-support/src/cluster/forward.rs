//! A UDP forwarder in front of a server, which can delay its traffic, and block that of single peers.

use std::{
    collections::{BTreeSet, HashMap},
    net::{SocketAddr, UdpSocket},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// How often an idle thread checks whether to stop.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Forwards packets from its address to a server, and the replies back.
pub struct Forwarder {
    pub address: SocketAddr,
    /// The peers' ports whose packets are dropped, in both directions.
    blocked: Arc<Mutex<BTreeSet<u16>>>,
    delay: Arc<Mutex<Duration>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Forwarder {
    pub fn new(to: SocketAddr) -> Self {
        // Containers send to the gateway of their network.
        let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
        socket.set_read_timeout(Some(POLL_INTERVAL)).unwrap();
        let address = SocketAddr::from(([127, 0, 0, 1], socket.local_addr().unwrap().port()));
        let (blocked, stop) = (Arc::default(), Arc::new(AtomicBool::new(false)));
        let delay = Arc::default();
        let thread = {
            let (blocked, delay, stop) =
                (Arc::clone(&blocked), Arc::clone(&delay), Arc::clone(&stop));
            std::thread::spawn(move || forward(&socket, to, &blocked, &delay, &stop))
        };
        Self { address, blocked, delay, stop, thread: Some(thread) }
    }

    /// Delays each packet to the server.
    pub fn set_delay(&self, delay: Duration) {
        *self.delay.lock() = delay;
    }

    /// Blocks all packets from and to a port, or allows them again.
    pub fn set_blocked(&self, port: u16, blocked: bool) {
        let mut all = self.blocked.lock();
        if blocked {
            all.insert(port);
        } else {
            all.remove(&port);
        }
    }
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.take().unwrap().join().ok();
    }
}

fn forward(
    socket: &UdpSocket,
    to: SocketAddr,
    blocked: &Arc<Mutex<BTreeSet<u16>>>,
    delay: &Mutex<Duration>,
    stop: &Arc<AtomicBool>,
) {
    let mut sockets: HashMap<SocketAddr, Arc<UdpSocket>> = HashMap::new();
    let (delayed, waiting) = mpsc::sync_channel::<(Instant, Arc<UdpSocket>, Vec<u8>)>(10_000);
    let mut threads = vec![std::thread::spawn(move || {
        for (due, server, packet) in waiting {
            std::thread::park_timeout(due.saturating_duration_since(Instant::now()));
            server.send(&packet).ok();
        }
    })];
    let mut packet = vec![0; 65_536];
    while !stop.load(Ordering::Relaxed) {
        let Ok((length, from)) = socket.recv_from(&mut packet) else { continue };
        if blocked.lock().contains(&from.port()) {
            continue;
        }
        let server = sockets.entry(from).or_insert_with(|| {
            let server = UdpSocket::bind("127.0.0.1:0").unwrap();
            server.connect(to).unwrap();
            server.set_read_timeout(Some(POLL_INTERVAL)).unwrap();
            let (back, replies) = (socket.try_clone().unwrap(), server.try_clone().unwrap());
            let (blocked, stop) = (Arc::clone(blocked), Arc::clone(stop));
            threads.push(std::thread::spawn(move || {
                forward_replies(&replies, &back, from, &blocked, &stop);
            }));
            Arc::new(server)
        });
        match *delay.lock() {
            Duration::ZERO => drop(server.send(&packet[..length])),
            delay => drop(delayed.try_send((
                Instant::now() + delay,
                server.clone(),
                packet[..length].to_vec(),
            ))),
        }
    }
    drop(delayed);
    for thread in threads {
        thread.join().ok();
    }
}

fn forward_replies(
    replies: &UdpSocket,
    back: &UdpSocket,
    to: SocketAddr,
    blocked: &Mutex<BTreeSet<u16>>,
    stop: &AtomicBool,
) {
    let mut packet = vec![0; 65_536];
    while !stop.load(Ordering::Relaxed) {
        let Ok(length) = replies.recv(&mut packet) else { continue };
        if !blocked.lock().contains(&to.port()) {
            back.send_to(&packet[..length], to).ok();
        }
    }
}
