//! The engine in memory passes the drivers' conformance suite, as far as that needs no process.

#[path = "../../../tests/integration/drivers/cases.rs"]
mod cases;

use std::{fs, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use knot_core::{
    agent::{Launch, ServerAddress},
    generation::Generation,
    net::KeyPair,
    sim::quic::{Network, NetworkConditions},
};
use knot_engine::{
    Driver, Instance, InstanceSpec, Mount, Owner, Platform, Progress, StartError, VolumeSpec,
};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::cases::{stop, with_cases};
use crate::{
    clock,
    engine::{DATA, Engine, PLATFORM},
    oracle::Oracle,
    story::Story,
};

const GRACE: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(60);

macro_rules! conformance {
    ($($name:ident),* $(,)?) => {
        $(#[test] fn $name() { check(cases::$name); })*
    };
}

with_cases!(conformance);

/// Docker would run both.
#[test]
fn no_space_starts_while_its_volume_is_in_use() {
    check(async |fixture| {
        for helper in [false, true] {
            let mut other = fixture.spec(1);
            (other.launch.space, other.launch.helper) = (Uuid::new_v4(), helper);
            let started = fixture.start(&other).await.unwrap();
            assert_eq!(fixture.start(&fixture.spec(1)).await.unwrap_err().code(), "mount");
            stop(fixture, &started).await;
            assert_eq!(fixture.list().await, []);
        }
    });
}

/// An engine with one space, whose agent finds no server. The cases use the same names as with real engines.
pub(crate) struct Fixture {
    platform: Platform,
    owner: Owner,
    driver: Arc<dyn Driver>,
    space: Uuid,
    volume: Uuid,
    engine: Arc<Engine>,
}

fn check(case: impl AsyncFnOnce(&Fixture)) {
    let disks = tempfile::tempdir().unwrap();
    let [cluster, home, space, volume] = [1, 2, 3, 4].map(Uuid::from_u128);
    clock::run(async {
        let owner = Owner { cluster, home };
        let engine = Arc::new(Engine {
            server: 0,
            owner,
            disk: disks.path().join("disk"),
            network: Network::new(0, NetworkConditions::default()),
            oracle: Arc::new(Mutex::new(Oracle::new(disks.path()))),
            story: Story::new(),
            faults: Mutex::default(),
            contents: Mutex::default(),
        });
        let driver = engine.driver(CancellationToken::new());
        case(&Fixture { platform: PLATFORM, owner, driver, space, volume, engine }).await;
    });
}

impl Fixture {
    fn spec(&self, n: u64) -> InstanceSpec {
        let (generation, key) =
            (Generation { term: 1, n }, KeyPair::generate().unwrap().to_base64());
        // No socket of the simulated network has this address.
        let (id, zone, address) = (self.owner.home, String::new(), ([10, 0, 0, 1], 1).into());
        let servers = vec![ServerAddress {
            id,
            zone,
            address,
            keys: Vec::new(),
            host_name: None,
            candidates: Vec::new(),
        }];
        InstanceSpec {
            launch: Launch { space: self.space, generation, key, servers, ..Launch::default() },
            config_hash: "first".to_owned(),
            mounts: vec![Mount { volume: self.volume_spec(), path: DATA.to_owned() }],
            ..InstanceSpec::default()
        }
    }

    fn volume_spec(&self) -> VolumeSpec {
        VolumeSpec { id: self.volume, name: "data".to_owned(), ..VolumeSpec::default() }
    }

    async fn start(&self, spec: &InstanceSpec) -> Result<Instance, StartError> {
        self.driver.start(spec, &Progress::ignored()).await
    }

    async fn list(&self) -> Vec<Instance> {
        self.driver.list().await.unwrap()
    }

    fn restarted(&self) -> Arc<dyn Driver> {
        self.engine.driver(CancellationToken::new())
    }

    fn other_home(&self) -> Arc<dyn Driver> {
        self.engine.driver_of(Owner { home: Uuid::nil(), ..self.owner }, CancellationToken::new())
    }

    fn other_cluster(&self) -> Arc<dyn Driver> {
        self.engine
            .driver_of(Owner { cluster: Uuid::nil(), ..self.owner }, CancellationToken::new())
    }

    /// Returns what tells one run of an agent from another.
    async fn running(&self, instance: &Instance) -> SocketAddr {
        self.engine.address(instance).unwrap()
    }

    async fn kill_agent(&self, instance: &Instance) {
        self.engine.crash(instance.labels.space);
    }

    async fn write_work(&self, instance: &Instance, text: &str) {
        fs::write(self.work(instance), text).unwrap();
    }

    async fn read_work(&self, instance: &Instance) -> Option<String> {
        fs::read_to_string(self.work(instance)).ok()
    }

    fn work(&self, instance: &Instance) -> PathBuf {
        self.engine.enter(instance.labels.space).unwrap().join("file")
    }

    fn home_directory(&self) -> PathBuf {
        self.engine.disk.join(self.space.to_string())
    }
}
