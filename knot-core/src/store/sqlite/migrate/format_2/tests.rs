//! Tests with histories that the committed data directories are too small for.

#![allow(unreachable_pub, reason = "`entity!` declares public types")]

use std::{collections::BTreeMap, path::PathBuf};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tempfile::TempDir;

use super::*;
use crate::{
    doc::validate,
    id::{Author, Id},
    model::{self, Group, HostPolicy, PortAccess, Space, Template, User},
    replica::Service,
    schema::{Entity, Scalar},
};

const TABLES: &str = "
    CREATE TABLE documents (key INTEGER PRIMARY KEY, kind, uuid, dead);
    CREATE TABLE changes (document, number, layer, bytes);
    CREATE TABLE tail (kind, uuid, number, layer, bytes);
    CREATE TABLE chunks (document, layer, bytes, sum);
    CREATE TABLE graves (body, sum);
    CREATE TABLE records (body, sum);
    CREATE TABLE runs AS SELECT 7 AS run;
    PRAGMA user_version = 2;
";
const ME: ServerId = ServerId(Uuid::max());

/// The documents of one server.
#[derive(Default)]
struct Server(BTreeMap<DocId, Document>);

impl Server {
    fn document(&mut self, doc: DocId) -> &mut Document {
        let small = LayerPolicy { max_changes: 8, max_unchunked: 4 };
        self.0.entry(doc).or_insert_with(|| Document::new(small))
    }

    fn edit(&mut self, doc: DocId, puts: &[(&str, Scalar)]) {
        let puts = puts.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect();
        self.document(doc).edit(puts, Author::Server(ME), Timestamp(1), rand::random).unwrap();
    }

    fn changes(&self, doc: DocId) -> Vec<ValidChange> {
        let changes = self.0[&doc].changes_since(&[]).unwrap();
        changes.iter().map(|bytes| validate::change(bytes).unwrap()).collect()
    }

    fn receive(&mut self, other: &Self) {
        for doc in other.0.keys() {
            let receipt = self.document(*doc).receive(other.changes(*doc));
            assert!(receipt.waiting.is_empty() && receipt.forks.is_empty());
        }
    }

    /// Writes a database of format 2.
    fn save(&self) -> (TempDir, PathBuf) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("knot.db");
        let database = Connection::open(&path).unwrap();
        database.execute_batch(&format!("BEGIN; {TABLES}")).unwrap();
        for doc in self.0.keys() {
            for (number, change) in (0..).zip(self.changes(*doc)) {
                let (kind, uuid) = (doc.kind.as_str(), doc.uuid.as_bytes());
                let row = params![kind, uuid, number, change.layer, change.bytes.as_ref()];
                database.execute("INSERT INTO tail VALUES (?1, ?2, ?3, ?4, ?5)", row).unwrap();
            }
        }
        database.execute_batch("COMMIT").unwrap();
        (directory, path)
    }

    fn migrated(&self) -> Self {
        let (_directory, path) = self.save();
        let mut store = SqliteStore::open(&path).unwrap();
        let contents = store.open().unwrap();
        assert_eq!(contents.run, 8);
        let load = |StoredDocument { doc, .. }| {
            let stored = store.load(doc, true).unwrap();
            let (document, damaged) = Document::load(&stored, LayerPolicy::default());
            assert!(!damaged && document.unapplied() == 0, "{doc}");
            (doc, document)
        };
        Self(contents.documents.into_iter().map(load).collect())
    }

    fn heads(&self) -> Vec<(DocId, Vec<ChangeHash>)> {
        self.0.iter().map(|(doc, document)| (*doc, document.heads())).collect()
    }

    fn read<E: Entity>(&self, id: Id<E>) -> E {
        E::read(&self.0[&id.into()].view(E::KIND, &model::schema()).fields)
    }
}

fn id<E>(n: u128) -> Id<E> {
    Id::from_uuid(Uuid::from_u128(n))
}

fn text(text: impl ToString) -> Scalar {
    Scalar::Text(text.to_string())
}

fn element(is_in: bool) -> Scalar {
    if is_in { Scalar::Bool(true) } else { Scalar::Null }
}

#[test]
fn unequal_servers_migrate_to_parts_of_the_same_history() {
    let (user, template, space) = (id::<User>(1), id::<Template>(2), id::<Space>(3));
    let group = Group::id_of("team", 0);
    for seed in 0..6 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut servers = [(); 3].map(|()| Server::default());
        servers[0].edit(group.into(), &[("name", text("team"))]);
        servers[0].edit(user.into(), &[("name", text("anna"))]);
        servers[0].edit(template.into(), &[("name", text("dev"))]);
        servers[0].edit(space.into(), &[("owner", text(user))]);
        for step in 0..150 {
            // The first two steps give all servers the documents.
            let (n, action) = match step {
                0 | 1 => (step + 1, 0),
                _ => (random.random_range(0..3), random.random_range(0..7)),
            };
            let (flag, other) = (element(random.random()), id::<User>(random.random_range(1..4)));
            let (doc, key, value) = match action {
                0 => {
                    let [to, from] = servers.get_disjoint_mut([n, (n + 2) % 3]).unwrap();
                    to.receive(from);
                    continue;
                }
                1 => (user.into(), "groups/team".to_owned(), flag),
                2 => (user.into(), "password".to_owned(), text(step)),
                3 => (template.into(), "groups/team".to_owned(), flag),
                4 => (
                    template.into(),
                    "idle_stop".to_owned(),
                    Scalar::Int(random.random_range(1..99)),
                ),
                5 => (space.into(), format!("shares/{other}"), flag),
                _ => (space.into(), "owner".to_owned(), text(other)),
            };
            servers[n].edit(doc, &[(&key, value)]);
        }
        let (mut merged_first, mut migrated_first) = (Server::default(), Server::default());
        for server in &servers {
            merged_first.receive(server);
            migrated_first.receive(&server.migrated());
        }
        assert_eq!(migrated_first.heads(), merged_first.migrated().heads(), "seed {seed}");

        let old = |doc: DocId, key: &str| {
            let rules = vec![("groups", crate::schema::MergeRule::RemovalWins)];
            let view = merged_first.0[&doc].view(doc.kind, &Schema::of_rules(doc.kind, rules));
            view.fields.get(key).cloned()
        };
        let new = migrated_first;
        assert_eq!(new.read(user).password().map(text), old(user.into(), "password"));
        let was_member = old(user.into(), "groups/team").is_some();
        assert_eq!(new.read(group).members.contains(&user), was_member);
        let was_restricted = old(template.into(), "groups/team").is_some();
        assert_eq!(new.read(template).groups.contains(&group), was_restricted);
        assert!(!was_restricted || new.read(template).everybody.is_none());
    }
}

#[test]
fn rights_are_the_same_after_each_change() {
    let (template, space) = (id::<Template>(1), id::<Space>(2));
    let [first, second, guest] = [3, 4, 5].map(id::<User>);
    let mut server = Server::default();
    server.edit(template.into(), &[("name", text("dev"))]);
    server.edit(space.into(), &[("owner", text(first)), ("port_access/80", text("public"))]);
    // Often enough for several layers.
    for round in 0..10 {
        let (granted, owner) = (round % 2 == 0, if round % 3 == 0 { second } else { first });
        server.edit(template.into(), &[("groups/team", element(granted))]);
        server.edit(space.into(), &[(&format!("shares/{guest}"), element(granted))]);
        server.edit(space.into(), &[("owner", text(owner))]);
        let migrated = server.migrated();
        assert_eq!(migrated.read(template).everybody, (!granted).then_some(true));
        let space = migrated.read(space);
        assert_eq!((space.owner(), space.is_shared_with(guest)), (owner, granted));
        assert_eq!(space.access_to_port("80"), PortAccess::Public);
    }
}

#[test]
fn the_host_policy_allows_what_templates_used() {
    let mut server = Server::default();
    let fields = [
        ("platform", text("docker")),
        ("network", text("lab")),
        ("mounts//data", text("/srv/data:ro")),
        ("mounts//home", text("/srv/homes/${{ .user.name }}")),
        ("mounts//any", text("/${{ .param.directory }}")),
        ("devices//dev/kvm:/dev/kvm:rw", element(true)),
        ("capabilities/CAP_SYS_PTRACE", element(true)),
        ("capabilities/-NET_RAW", element(true)),
    ];
    server.edit(id::<Template>(1).into(), &fields);
    let policy = server.migrated().read(HostPolicy::id());
    let allowed: Vec<_> = policy.allowed.iter().map(ToString::to_string).collect();
    assert_eq!(
        allowed.join(" "),
        "mount:/srv/data:ro mount:/srv/homes/* device:/dev/kvm capability:SYS_PTRACE network:lab"
    );
}

#[test]
fn the_authority_of_a_user_does_not_become_a_key() {
    let mut server = Server::default();
    let keys =
        [("keys/a", text("cert-authority ssh-ed25519 A")), ("keys/b", text("ssh-ed25519 B"))];
    server.edit(id::<User>(1).into(), &keys);
    let user = server.migrated().read(id::<User>(1));
    assert_eq!(Vec::from_iter(user.valid_keys().map(|key| &*key.line)), ["ssh-ed25519 B"]);
}

#[test]
fn a_failed_migration_leaves_the_database_as_it_was() {
    let (directory, path) = Server::default().save();
    Connection::open(&path).unwrap().execute_batch("DELETE FROM runs").unwrap();
    let error = SqliteStore::open(&path).unwrap().open().unwrap_err();
    assert!(matches!(error, crate::store::Error::Failed { .. }), "{error}");
    assert!(!directory.path().join("knot.db.migrating").exists());
    Connection::open(&path).unwrap().execute_batch("INSERT INTO runs VALUES (1)").unwrap();
    assert_eq!(SqliteStore::open(&path).unwrap().open().unwrap().run, 2);
}

crate::entity! {
    /// The type of another program, under a kind that knot uses too.
    pub struct Customer("user", 3) {
        /// A field that knot has renamed.
        password: Field<String>,
    }
}

#[tokio::test]
async fn other_programs_get_their_own_types_unchanged() {
    let mut server = Server::default();
    let mut other = Server::default();
    for n in 0..20 {
        other.edit(id::<Customer>(1).into(), &[("password", text(n))]);
        server.receive(&other);
        server.edit(id::<Customer>(1).into(), &[("password", text("hash"))]);
    }
    let (_directory, path) = server.save();
    let store = Box::new(SqliteStore::open(&path).unwrap());
    let (service, replica) = Service::start(ME, Schema::new().with::<Customer>(), store).unwrap();
    let customer = replica.get(id::<Customer>(1)).unwrap();
    assert_eq!((&*customer.password, customer.heads()), ("hash", &*server.heads()[0].1));
    service.stop().await;
}
