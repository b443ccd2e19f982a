//! Three machines on one switch, as network namespaces: 10.0.0.1 to 10.0.0.3. The test itself runs
//! on the switch, at 10.0.0.254.

use std::{
    fs::File,
    io::Read as _,
    os::fd::AsFd as _,
    process::{Child, Command, Stdio},
};

use rustix::{
    pipe::fcntl_setpipe_size,
    process::{Pid, Signal, kill_process},
    thread::move_into_link_name_space,
};

use crate::{
    engine::{have_privileges, have_programs},
    wait::eventually,
};

/// Size of each pipe of a [`Wire`], in bytes. It is the default limit of Linux.
const PIPE_SIZE: usize = 1 << 20;

/// The network. On drop, the thread returns to the one that it came from.
pub struct Switch {
    machines: [Namespace; 3],
    outside: File,
}

impl Switch {
    /// Creates the network, and moves this thread onto it, with all that it starts later. Needs root.
    pub fn enter() -> Option<Self> {
        if !have_privileges() || !have_programs(&["ip", "nsenter"]) {
            return None;
        }
        let outside = File::open("/proc/thread-self/ns/net").unwrap();
        let own = File::open(Namespace::create().path()).unwrap();
        move_into_link_name_space(own.as_fd(), None).unwrap();
        let switch = Self { machines: [(); 3].map(|()| Namespace::create()), outside };
        // Otherwise, the switch would take the hardware address of a port, and lose it with that port.
        run("ip link add switch address 02:00:00:00:00:01 up type bridge");
        run("ip address add 10.0.0.254/24 dev switch");
        for (n, machine) in switch.machines.iter().enumerate() {
            let (process, inside) = (machine.0.id(), switch.prefix(n).join(" "));
            run(&format!(
                "ip link add port{n} master switch up type veth peer name eth0 netns {process}
                 {inside} ip address add 10.0.0.{}/24 dev eth0
                 {inside} ip link set eth0 up",
                n + 1
            ));
        }
        Some(switch)
    }

    /// Returns the beginning of a command line that runs a program on a machine.
    pub fn prefix(&self, n: usize) -> Vec<String> {
        self.machines[n].prefix()
    }

    /// Connects a machine, or drops all its packets without notice.
    pub fn set_connected(&self, n: usize, connected: bool) {
        run(&format!(
            "ip link set port{n} {}",
            if connected { "master switch" } else { "nomaster" }
        ));
    }

    /// Lets two machines reach each other, or drops the packets between them without notice. The test still reaches both.
    pub fn set_linked(&self, a: usize, b: usize, linked: bool) {
        for (from, to) in [(a, b), (b, a)] {
            let (inside, to) = (self.prefix(from).join(" "), to + 1);
            // No machine has this hardware address.
            let nobody = "lladdr 02:00:00:00:00:02 nud permanent";
            run(&format!("{inside} ip neighbour replace 10.0.0.{to} dev eth0 {nobody}"));
            if linked {
                run(&format!("{inside} ip neighbour delete 10.0.0.{to} dev eth0"));
            }
        }
    }

    /// Separates the machines whose sides differ, and links the others. Equal sides heal the network.
    pub fn partition(&self, sides: [u8; 3]) {
        for (a, b) in [(0, 1), (0, 2), (1, 2)] {
            self.set_linked(a, b, sides[a] == sides[b]);
        }
    }

    /// Replaces the address of a machine with 10.0.0.`host`.
    pub fn renumber(&self, n: usize, host: u8) {
        let inside = self.prefix(n).join(" ");
        run(&format!(
            "{inside} ip -4 address flush dev eth0
             {inside} ip address add 10.0.0.{host}/24 dev eth0"
        ));
    }
}

/// A cable between one machine and the switch that delays and drops packets, by `wirefilter`.
pub struct Wire(Option<Child>);

impl Wire {
    /// Puts a wire before a machine. It passes nothing until you [set](Wire::set) its conditions.
    pub fn insert(_switch: &Switch, n: usize) -> Self {
        run(&format!(
            "ip link add name behind up type bridge
             ip tuntap add dev near mode tap
             ip tuntap add dev far mode tap
             ip link set dev near master switch txqueuelen 10000 up
             ip link set dev far master behind txqueuelen 10000 up
             ip link set dev port{n} master behind"
        ));
        Self(None)
    }

    /// Passes packets in both directions with these options of `wirefilter`.
    pub fn set(&mut self, options: &str) {
        self.cut();
        let mut pipe = Command::new("dpipe");
        pipe.args(
            format!("vde_plug tap://near = wirefilter {options} = vde_plug tap://far").split(' '),
        );
        let pipe = self.0.insert(pipe.stdin(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        wait_for_taps("LOWER_UP");
        enlarge_pipes(pipe);
    }

    fn cut(&mut self) {
        if let Some(mut pipe) = self.0.take() {
            // On this signal, it ends its children.
            kill_process(Pid::from_child(&pipe), Signal::TERM).unwrap();
            pipe.wait().unwrap();
            wait_for_taps("NO-CARRIER");
        }
    }
}

/// Makes room for the acknowledgements of a burst. `wirefilter` reads nothing while it writes one, and a plug reads
/// nothing while its output is full, so they would block each other for ever.
fn enlarge_pipes(dpipe: &Child) {
    let parent = dpipe.id().to_string();
    let plugs = Command::new("pgrep").args(["-x", "vde_plug", "-P", &parent]).output().unwrap();
    let plugs = String::from_utf8(plugs.stdout).unwrap();
    assert_eq!(plugs.lines().count(), 2, "{plugs}");
    for plug in plugs.lines() {
        for descriptor in [0, 1] {
            let pipe = File::open(format!("/proc/{plug}/fd/{descriptor}")).unwrap();
            fcntl_setpipe_size(pipe, PIPE_SIZE).unwrap();
        }
    }
}

fn wait_for_taps(flag: &str) {
    for tap in ["near", "far"] {
        eventually(flag, || {
            let shown = Command::new("ip").args(["link", "show", "dev", tap]).output().unwrap();
            String::from_utf8_lossy(&shown.stdout).contains(flag).then_some(())
        });
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.cut();
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        move_into_link_name_space(self.outside.as_fd(), None).unwrap();
    }
}

/// A network that has only loopback. A process keeps it alive until its input closes.
pub struct Namespace(Child);

impl Namespace {
    /// Creates the network. Needs root.
    pub fn create() -> Self {
        let mut holder = Command::new("unshare");
        holder.args(["--net", "sh", "-c", "ip link set lo up && echo && read _"]);
        let mut holder = holder.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        holder.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        Self(holder)
    }

    /// Returns the beginning of a command line that runs a program on this network.
    pub fn prefix(&self) -> Vec<String> {
        vec!["nsenter".to_owned(), format!("--net={}", self.path())]
    }

    fn path(&self) -> String {
        format!("/proc/{}/ns/net", self.0.id())
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        self.0.wait().ok();
    }
}

pub(crate) fn run(script: &str) {
    assert!(Command::new("sh").args(["-ec", script]).status().unwrap().success(), "{script}");
}
