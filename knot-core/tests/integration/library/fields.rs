//! Defaults, retired fields, and attributes of fields.

use knot_core::{
    id::Author,
    prelude::*,
    schema::{Entity as _, Schema},
};
use serde::Serialize;
use serde_json::json;

use super::fixture::{exchange, replica};

nested! { struct OldHost { name: Field<String>, tags: List<u8> } }
entity! {
    struct Old("pool") { main: Nested<OldHost>, hosts: List<Nested<OldHost>>, release: Field<u32> [LargestWins] }
}

nested! {
    #[derive(Serialize)]
    struct Host {
        #[serde(skip)]
        name: Field<String>,
        port: Field<u16> = 80,
        #[cfg(not(test))]
        absent: Field<NoSuchType>,
    }
    retired { tags: List<u8> }
}
entity! {
    #[derive(Serialize)]
    struct Pool("pool") {
        main: Nested<Host>,
        hosts: List<Nested<Host>>,
        /// The share of requests.
        #[serde(rename = "share")]
        #[cfg(test)]
        weight: Field<u32> = 1,
        #[cfg(not(test))]
        weight: Set<NoSuchType> [RemovalWins],
        r#type: Field<Serde<Vec<u8>>> = Serde(vec![7]),
    }
    retired { release: Field<u32> [LargestWins] }
}

#[tokio::test]
async fn older_documents_read_the_defaults_and_zero_can_replace_them() {
    let [old, new] = [Schema::new().with::<Old>(), Schema::new().with::<Pool>()].map(replica);
    old.all::<Old>().upsert("a", |pool| pool.hosts.push(OldHost::default())).await.unwrap();
    exchange(&old, &new).await;
    let pools = new.all::<Pool>();
    let pool = pools.get("a").unwrap();
    assert_eq!((pool.weight, pool.main.port, pool.hosts[0].port), (1, 80, 80));
    assert_eq!(Pool::main.member(Host::port).read(pool.fields()), 80);

    pools.edit("a", |pool| (pool.main.port, pool.hosts[0].port) = (0, 0)).await.unwrap();
    let sparse = new.edit(pool.id(), Author::Server(new.me()), |pool| {
        pool.set_sparse(Pool::weight, 0);
        Ok(())
    });
    sparse.await.unwrap();
    let pool = pools.get("a").unwrap();
    assert_eq!((pool.weight, pool.main.port, pool.hosts[0].port), (0, 0, 0));
}

#[test]
fn retired_fields_keep_their_rules() {
    assert_eq!(Pool::rules(), Old::rules());
}

#[tokio::test]
async fn a_document_serialises_as_json() {
    let pools = replica(Schema::new().with::<Pool>()).all::<Pool>();
    pools.upsert("a", |pool| pool.hosts.push(Host { port: 0, ..Host::default() })).await.unwrap();
    assert_eq!(
        serde_json::to_value(pools.get("a")).unwrap(),
        json!({"main": {"port": 80}, "hosts": [{"port": 0}], "share": 1, "type": [7]})
    );
}
