//! The addresses, names and ports of services.

use knot_devcontainer::Recipe;

use crate::compose::repository;

#[test]
fn containers_share_an_address_exactly_by_network_mode() {
    let compose = "services:
  app: {image: i, network_mode: 'service:cache'}
  cache: {image: i, network_mode: 'service:db'}
  db: {image: i, hostname: localhost}
  test-db: {image: i, expose: [1], networks: {default: {aliases: [db, testing]}}}";
    let label = repository(r#""forwardPorts": [3000, "testing:5432"]"#, compose).label().unwrap();
    let recipe: Recipe = serde_json::from_str(&label).unwrap();
    let all =
        [None, Some("cache"), Some("db"), Some("test-db")].map(|one| recipe.networking_of(one));
    assert_eq!(all.clone().map(|one| one.group.unwrap()), ["db", "db", "db", "test-db"]);
    let [app, _, db, test] = all;
    assert_eq!(app.started, ["cache"]);
    assert_eq!([db.names.join(" "), test.names.join(" ")], ["db", "test-db testing"]);
    assert_eq!(
        [app.forwarded, test.forwarded, test.ports].map(Vec::from_iter),
        [[3000], [5432], [1]]
    );

    let earlier: Recipe =
        serde_json::from_str(r#"{"project": {"services": [{"name": "db"}]}}"#).unwrap();
    assert_eq!(earlier.networking_of(Some("db")).group, None);
}

#[test]
fn each_spelling_of_a_port_keeps_its_published_number() {
    let compose = "services:
  app: {image: i}
  docs:
    image: i
    ports: ['8082:80', '[::1]:9001-9002:1-2/tcp', '127.0.0.1::3', 4, {target: 5, published: 9005}]";
    let label = repository(r#""forwardPorts": [3000]"#, compose).label().unwrap();
    let recipe: Recipe = serde_json::from_str(&label).unwrap();
    let published = Vec::from_iter(recipe.networking_of(Some("docs")).published);
    assert_eq!(published, [(1, 9001), (2, 9002), (5, 9005), (80, 8082)]);
}

#[test]
fn port_53_counts_in_each_spelling_and_protocol() {
    for (setting, expected) in [
        ("ports: ['5353:53/udp']", true),
        ("ports: ['[::1]:53:53']", true),
        ("ports: [{target: 53, protocol: udp}]", true),
        ("expose: [53]", true),
        ("expose: ['1-100/udp']", true),
        ("ports: ['53:5353/udp', 530]", false),
    ] {
        let compose = format!("services:\n  app: {{image: i}}\n  dns: {{image: i, {setting}}}");
        let label = repository(r#""forwardPorts": [3000]"#, &compose).label().unwrap();
        let recipe: Recipe = serde_json::from_str(&label).unwrap();
        let found = [None, Some("dns")].map(|one| recipe.networking_of(one).has_dns_port);
        assert_eq!(found, [Some(false), Some(expected)], "{setting}");
    }
}
