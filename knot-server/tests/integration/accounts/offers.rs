//! Offers and other grants of a space: across partitions, and after their makers have lost a right.

use knot_core::{id::Id, model::Space};
use knot_facts::migrations::makers;
use serde_json::{Value, json};

use crate::api::fixture::{Client, Cluster};

/// A cluster with the users `anna`, `bert` and `carl`. Anna has a space, and may give it to others.
struct Fixture {
    cluster: Cluster,
    root: Client,
    anna: Client,
    bert: Client,
    carl: Client,
    /// The path of the space in the API.
    space: String,
}

impl Fixture {
    async fn start() -> Self {
        let cluster = Cluster::start().await;
        let root = cluster.a.root().await;
        root.apply("name: open\nplatform: docker\nimage: busybox\nany_port: true\n").await.ok();
        let anna = cluster.a.create_user("anna").await;
        let bert = cluster.a.create_user("bert").await;
        let carl = cluster.a.create_user("carl").await;
        let space = format!("/spaces/{}", anna.create_space("web", "open").await);
        Self { cluster, root, anna, bert, carl, space }
    }

    async fn offer_to(&self, user: &str) {
        let offer = format!("{}/transfer", self.space);
        self.anna.post(&offer, json!({"user": user})).await.ok();
    }

    async fn accept(&self, client: &Client) {
        client.post(&format!("{}/accept", self.space), json!({})).await.ok();
    }
}

/// `share-against-accept`: Bert accepts a space at A, while its old owner shares it and opens a
/// port at B.
#[tokio::test]
async fn share_against_accept() {
    let mut fixture = Fixture::start().await;
    fixture.offer_to("bert").await;
    fixture.cluster.partition().await;
    let Fixture { cluster, anna, bert, carl, space, .. } = &fixture;
    fixture.accept(bert).await;
    let (anna, carl_at_b) = (anna.through(&cluster.b), carl.through(&cluster.b));
    anna.post(&format!("{space}/shares"), json!({"user": "carl"})).await.ok();
    anna.put(&format!("{space}/ports/80"), json!({"access": "public"})).await.ok();
    carl_at_b.get(space).await.ok();
    fixture.cluster.heal().await;
    let Fixture { cluster, bert, carl, space, .. } = &fixture;
    for server in cluster.servers() {
        carl.through(server).get(space).await.problem("not_found");
        let bert = bert.through(server);
        let shown = bert.get(space).await.ok();
        assert_eq!((&shown["owner"], &shown["shares"]), (&json!("bert"), &json!([])));
        let ports = bert.get(&format!("{space}/ports")).await.ok()["ports"].clone();
        assert_eq!(ports, json!([]), "the list has each port that is shared");
    }
}

/// `accepted-twice`: Bert accepts a space at A, while Carl accepts it at B.
#[tokio::test]
async fn accepted_twice() {
    let mut fixture = Fixture::start().await;
    fixture.offer_to("bert").await;
    fixture.offer_to("carl").await;
    fixture.cluster.partition().await;
    fixture.accept(&fixture.bert).await;
    fixture.accept(&fixture.carl.through(&fixture.cluster.b)).await;
    fixture.cluster.heal().await;
    let Fixture { cluster, root, bert, carl, space, .. } = &fixture;
    let owner = root.get(space).await.ok()["owner"].clone();
    let (winner, loser) = if owner == "bert" { (bert, carl) } else { (carl, bert) };
    for server in cluster.servers() {
        assert_eq!(winner.through(server).get(space).await.ok()["owner"], owner);
        let problem = loser.through(server).get(space).await.problem("not_found");
        let detail = problem["detail"].as_str().unwrap();
        assert!(detail.contains("accepted"), "it must say why: {detail}");
    }
}

#[tokio::test]
async fn only_a_user_of_its_template_may_accept_a_space_that_can_run_docker() {
    let fixture = Fixture::start().await;
    let Fixture { root, bert, space, .. } = &fixture;
    root.put("/host-policy/docker", json!({})).await.ok();
    root.post("/groups", json!({"name": "lab"})).await.ok();
    let file = "name: open\nplatform: docker\nimage: busybox\nallow_docker: true\ngroups: [lab]\n";
    root.apply(file).await.ok();
    fixture.offer_to("bert").await;
    bert.post(&format!("{space}/accept"), json!({})).await.problem("forbidden");
    root.put("/groups/lab/members/bert", json!(null)).await.ok();
    fixture.accept(bert).await;
}

#[tokio::test]
async fn an_offer_rests_while_its_maker_could_not_make_it() {
    let mut fixture = Fixture::start().await;
    fixture.cluster.partition().await;
    let Fixture { cluster, root, .. } = &fixture;
    root.through(&cluster.b).post("/users/anna/disable", json!({})).await.ok();
    fixture.offer_to("bert").await;
    fixture.cluster.heal().await;
    let Fixture { root, bert, carl, space, .. } = &fixture;
    let assert_rests = async || {
        assert_eq!(bert.get("/me/offers").await.ok()["offers"], json!([]));
        bert.post(&format!("{space}/accept"), json!({})).await.problem("forbidden");
        assert_eq!(root.get(space).await.ok()["offered_to"], json!([]));
    };
    assert_rests().await;

    // An admin can give the space of a disabled user away.
    root.patch("/users/carl", json!({"roles": ["admin"]})).await.ok();
    carl.post(&format!("{space}/transfer"), json!({"user": "bert"})).await.ok();
    assert_eq!(bert.get("/me/offers").await.ok()["offers"][0]["name"], "web");
    root.patch("/users/carl", json!({"roles": ["user"]})).await.ok();
    assert_rests().await;
    root.patch("/users/carl", json!({"roles": ["admin"]})).await.ok();
    assert_eq!(root.get(space).await.ok()["offered_to"], json!(["bert"]));
    root.post("/users/carl/reset", json!({})).await.ok();
    assert_rests().await;
    // Anna's own offer still stands.
    root.post("/users/anna/enable", json!({})).await.ok();
    fixture.accept(bert).await;
}

#[tokio::test]
async fn the_maker_of_an_ended_offer_upholds_no_later_one() {
    let fixture = Fixture::start().await;
    let Fixture { root, bert, space, .. } = &fixture;
    root.post(&format!("{space}/transfer"), json!({"user": "bert"})).await.ok();
    bert.post(&format!("{space}/decline"), json!({})).await.ok();
    fixture.offer_to("bert").await;
    root.post("/users/anna/disable", json!({})).await.ok();
    bert.post(&format!("{space}/accept"), json!({})).await.problem("forbidden");
    bert.post(&format!("{space}/decline"), json!({})).await.ok();
}

impl Fixture {
    /// Returns Bert's accesses: to the space, to its offer, and to three ports.
    async fn of_bert(&self) -> Value {
        let has_space = self.bert.get(&self.space).await.status.is_success();
        let offers = self.bert.get("/me/offers").await.ok()["offers"].as_array().unwrap().len();
        let ports = self.anna.get(&format!("{}/ports", self.space)).await.ok();
        let ports = ports["ports"].as_array().unwrap().iter().map(|port| port["access"].clone());
        json!([has_space, offers, Vec::from_iter(ports)])
    }

    async fn grant_all(&self, maker: &Client) -> Value {
        let (space, bert) = (&self.space, json!({"user": "bert"}));
        maker.post(&format!("{space}/shares"), bert.clone()).await.ok();
        maker.post(&format!("{space}/transfer"), bert).await.ok();
        maker.put(&format!("{space}/ports/80"), json!({"access": "public"})).await.ok();
        maker.put(&format!("{space}/ports/81"), json!({"access": "signed-in"})).await.ok();
        maker.put(&format!("{space}/ports/82/users/bert"), json!({})).await.ok();
        let all = self.of_bert().await;
        assert_eq!(json!([all[0], all[1], all[2].as_array().unwrap().len()]), json!([true, 1, 3]));
        all
    }

    async fn give_carl_the_role(&self, role: &str) {
        self.root.patch("/users/carl", json!({"roles": [role]})).await.ok();
    }
}

#[tokio::test]
async fn the_grants_of_an_admin_last_as_long_as_the_right_to_make_them() {
    let fixture = Fixture::start().await;
    let (Fixture { root, anna, carl, space, .. }, none) = (&fixture, json!([false, 0, []]));
    fixture.give_carl_the_role("admin").await;
    let all = fixture.grant_all(carl).await;
    fixture.give_carl_the_role("user").await;
    assert_eq!(fixture.of_bert().await, none);
    let resting = anna.get(space).await.ok()["resting"].take();
    assert_eq!(resting.as_array().unwrap().len(), 5);
    assert_eq!(
        resting[1],
        "the share with bert does not count while carl may not grant it; repeat it, or end it"
    );
    fixture.give_carl_the_role("admin").await;
    anna.put(&format!("{space}/consent"), json!({})).await.ok();
    for (action, expected) in [("disable", &none), ("enable", &all), ("reset", &none)] {
        root.post(&format!("/users/carl/{action}"), json!({})).await.ok();
        assert_eq!(&fixture.of_bert().await, expected, "{action}");
    }
    let shown = anna.get(space).await.ok();
    assert_eq!(json!([shown["shares"], shown["resting"], shown["apart"]]), json!([[], null, true]));
    fixture.grant_all(anna).await;
}

#[tokio::test]
async fn the_history_names_the_makers_of_grants_that_an_older_server_has_stored() {
    for is_of_owner in [true, false] {
        let fixture = Fixture::start().await;
        fixture.give_carl_the_role("admin").await;
        let all = fixture.grant_all(if is_of_owner { &fixture.anna } else { &fixture.carl }).await;
        let server = &fixture.cluster.a;
        let id: Id<Space> = fixture.space.strip_prefix("/spaces/").unwrap().parse().unwrap();
        let forget = server.replica.edit(id, server.author(), |edit| {
            edit.retain_keys(Space::granted_by, |_| false);
            Ok(())
        });
        forget.await.unwrap();
        assert!(makers::name(&server.replica, id).await.is_ok());
        assert_eq!(fixture.of_bert().await, all);
        fixture.give_carl_the_role("user").await;
        assert_eq!(fixture.of_bert().await, if is_of_owner { all } else { json!([false, 0, []]) });
    }
}

#[tokio::test]
async fn the_former_id_of_an_undeleted_user_ends_the_grants_of_the_present_one() {
    let fixture = Fixture::start().await;
    let Fixture { root, anna, space, .. } = &fixture;
    let former = root.get("/users/bert").await.ok()["id"].as_str().unwrap().to_owned();
    root.delete("/users/bert").await.ok();
    root.post("/users/bert/undelete", json!({})).await.ok();
    root.post("/users/bert/enable", json!({})).await.ok();
    fixture.offer_to("bert").await;
    anna.post(&format!("{space}/shares"), json!({"user": "bert"})).await.ok();
    anna.delete(&format!("{space}/transfer/{former}")).await.ok();
    let shown = anna.post(&format!("{space}/unshare"), json!({"user": former})).await.ok();
    assert_eq!((&shown["offered_to"], &shown["shares"]), (&json!([]), &json!([])));
}
