//! The keys of backups after the removal of a compromised server.

use knot_core::{
    id::{Author, Id},
    model::{self, Server},
    net::identity::Identity,
    replica::Service,
    store::sqlite::SqliteStore,
};
use knot_facts::rendezvous;
use knot_server_operations::control::{
    self, BackupRequest, DataReply, DataRequest, Reply, Request,
};
use knot_test_support::{cluster::TestCluster, wait::eventually};

use super::Backups as _;

#[test]
#[ignore = "slow"]
fn keys_are_replaced_if_the_writer_gets_the_tombstone_before_the_mark() {
    let mut cluster = TestCluster::backed_up(3);
    let ids = [0, 1, 2].map(|n| Identity::load(&cluster.servers[n].data).unwrap());
    let chosen = rendezvous::choose(ids[0].cluster, [ids[0].server, ids[1].server]);
    let (writer, other) = if chosen == Some(ids[0].server) { (0, 1) } else { (1, 0) };
    cluster.kill(2);
    cluster.kill(other);

    // The two steps of `remove --compromised`, on two servers that cannot reach each other.
    cluster.block_on(async {
        let store = SqliteStore::open(&cluster.servers[other].data.join("knot.db")).unwrap();
        let (me, gamma) = (ids[other].server, Id::<Server>::from_uuid(ids[2].server.0));
        let (service, replica) = Service::start(me, model::schema(), Box::new(store)).unwrap();
        let mark = replica.edit(gamma, Author::Server(me), |server| {
            server.set(Server::compromised, true);
            Ok(())
        });
        mark.await.unwrap();
        service.stop().await;
    });
    cluster.servers[writer].succeed(&["remove", "gamma"]);
    let passwords = |cluster: &TestCluster| {
        let show = Request::Data(DataRequest::Backups(BackupRequest::Show));
        match cluster.block_on(control::request(&cluster.servers[writer].data, &show)).unwrap() {
            Reply::Data(DataReply::Backups(reply)) => reply.kit.restic_passwords.len(),
            reply => panic!("{reply:?}"),
        }
    };
    assert_eq!(passwords(&cluster), 1);
    cluster.run(other);
    eventually("new keys", || (passwords(&cluster) > 1).then_some(()));
}
