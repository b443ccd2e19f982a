//! Which servers the agent dials and leaves, for given events.

use knot_protocol::net::KeyPair;

use super::*;

struct Fixture {
    links: Links,
    now: Instant,
}

/// Returns the number of servers that have welcomed the agent, except draining ones.
fn linked_count(links: &Links) -> usize {
    links.active().filter(|server| server.state != State::Dialling).count()
}

fn server(n: u8, zone: &str) -> ServerAddress {
    ServerAddress {
        id: Uuid::from_u128(u128::from(n)),
        zone: zone.to_owned(),
        address: ([10, 0, 0, n], 4242).into(),
        keys: vec![key(n)],
        host_name: None,
        candidates: Vec::new(),
    }
}

fn key(n: u8) -> KeyFingerprint {
    KeyPair::from_seed(&[n; 32]).unwrap().public()
}

fn id(n: u8) -> Uuid {
    Uuid::from_u128(u128::from(n))
}

impl Fixture {
    fn new(seed: u64, servers: &[ServerAddress]) -> (Self, Vec<Action>) {
        let mut fixture = Self { links: Links::new(seed), now: Instant::now() };
        let actions = fixture.handle(Input::Listed(None, servers.to_vec()));
        (fixture, actions)
    }

    fn handle(&mut self, input: Input) -> Vec<Action> {
        self.links.handle(input, self.now)
    }

    /// Advances the time to the next deadline, and returns how long that took.
    fn wait(&mut self) -> (Duration, Vec<Action>) {
        let deadline = self.links.deadline().unwrap();
        let waited = deadline.saturating_duration_since(self.now);
        self.now = self.now.max(deadline);
        (waited, self.handle(Input::Tick))
    }
}

fn dialled(actions: &[Action]) -> Vec<Uuid> {
    let mut ids: Vec<Uuid> = actions
        .iter()
        .map(|action| match action {
            Action::Dial(server) => server.id,
            Action::Close(id) => panic!("{id} is closed"),
        })
        .collect();
    ids.sort();
    ids
}

#[test]
fn the_agent_dials_two_servers_in_different_zones() {
    for seed in 0..50 {
        let servers = [server(1, "a"), server(2, "a"), server(3, "b")];
        let (mut fixture, actions) = Fixture::new(seed, &servers);
        let ids = dialled(&actions);
        assert_eq!(ids.len(), DEFAULT_LINKS);
        assert!(ids.contains(&id(3)), "{ids:?}");
        assert_eq!(fixture.handle(Input::Tick), []);
        assert_eq!(fixture.links.deadline(), None);
    }
}

#[test]
fn agents_do_not_all_choose_the_same_servers() {
    let servers: Vec<_> = (1..=6).map(|n| server(n, "a")).collect();
    let mut chosen: Vec<_> =
        (0..60).flat_map(|seed| dialled(&Fixture::new(seed, &servers).1)).collect();
    chosen.sort();
    chosen.dedup();
    assert_eq!(chosen.len(), 6);
}

#[test]
fn a_lost_link_is_replaced_at_once_by_another_server() {
    let (mut fixture, actions) = Fixture::new(7, &[server(1, "a"), server(2, "b"), server(3, "c")]);
    let [first, second] = dialled(&actions).try_into().unwrap();
    let spare = (1..=3).map(id).find(|id| *id != first && *id != second).unwrap();
    for n in 1..=3 {
        if id(n) != spare {
            fixture.handle(Input::Linked(id(n), key(n)));
        }
    }
    assert_eq!(linked_count(&fixture.links), 2);
    fixture.now += Duration::from_secs(60);
    let actions = fixture.handle(Input::Lost(first));
    assert_eq!(dialled(&actions), [spare]);
}

#[test]
fn backoff_doubles_up_to_a_maximum() {
    let (mut fixture, _) = Fixture::new(1, &[server(1, "a")]);
    let mut max_wait = FIRST_BACKOFF;
    for _ in 0..12 {
        assert_eq!(fixture.handle(Input::Lost(id(1))), []);
        let (waited, actions) = fixture.wait();
        assert!(waited <= max_wait && waited >= max_wait / 2, "{waited:?} of at most {max_wait:?}");
        assert_eq!(dialled(&actions), [id(1)]);
        max_wait = (max_wait * 2).min(MAX_BACKOFF);
    }
}

#[test]
fn only_a_stable_link_resets_the_backoff() {
    let (mut fixture, _) = Fixture::new(1, &[server(1, "a")]);
    for _ in 0..8 {
        fixture.handle(Input::Linked(id(1), key(1)));
        fixture.now += STABLE_AFTER / 2;
        fixture.handle(Input::Lost(id(1)));
        fixture.wait();
    }
    fixture.handle(Input::Lost(id(1)));
    let (waited, _) = fixture.wait();
    assert!(waited >= MAX_BACKOFF / 2, "{waited:?}: short links count as failures");
    fixture.handle(Input::Linked(id(1), key(1)));
    fixture.now += STABLE_AFTER;
    fixture.handle(Input::Lost(id(1)));
    let (waited, _) = fixture.wait();
    assert!(waited <= FIRST_BACKOFF, "{waited:?}");
}

#[test]
fn a_server_that_is_no_longer_listed_loses_its_link() {
    let (mut fixture, _) = Fixture::new(1, &[server(1, "a"), server(2, "b")]);
    fixture.handle(Input::Linked(id(1), key(1)));
    fixture.handle(Input::Linked(id(2), key(2)));
    let actions = fixture.handle(Input::Listed(None, vec![server(2, "b"), server(3, "a")]));
    assert_eq!(actions, [Action::Close(id(1)), Action::Dial(server(3, "a"))]);
    assert_eq!(fixture.handle(Input::Lost(id(1))), []);
    fixture.handle(Input::Lost(id(2)));
    fixture.handle(Input::Lost(id(3)));
    let (_, actions) = fixture.wait();
    assert!(!dialled(&actions).contains(&id(1)));
}

#[test]
fn a_server_whose_key_is_no_longer_listed_loses_its_link() {
    let (mut fixture, _) = Fixture::new(1, &[server(1, "a")]);
    fixture.handle(Input::Linked(id(1), key(1)));
    let renewed = ServerAddress { keys: vec![key(9)], ..server(1, "a") };
    assert_eq!(fixture.handle(Input::Listed(None, vec![renewed.clone()])), [Action::Close(id(1))]);
    fixture.handle(Input::Lost(id(1)));
    assert_eq!(fixture.wait().1, [Action::Dial(renewed)]);
    assert_eq!(fixture.handle(Input::Linked(id(1), key(1))), [Action::Close(id(1))]);
}

#[test]
fn a_new_address_is_dialled_without_waiting() {
    let (mut fixture, _) = Fixture::new(1, &[server(1, "a")]);
    for _ in 0..6 {
        fixture.handle(Input::Lost(id(1)));
        fixture.wait();
    }
    fixture.handle(Input::Lost(id(1)));
    let moved = ServerAddress { address: ([10, 0, 0, 99], 1).into(), ..server(1, "a") };
    assert_eq!(fixture.handle(Input::Listed(None, vec![moved.clone()])), [Action::Dial(moved)]);
}

#[test]
fn an_empty_server_list_is_ignored() {
    let (mut fixture, _) = Fixture::new(1, &[server(1, "a")]);
    fixture.handle(Input::Linked(id(1), key(1)));
    assert_eq!(fixture.handle(Input::Listed(None, Vec::new())), []);
    fixture.handle(Input::Lost(id(1)));
    assert_eq!(dialled(&fixture.wait().1), [id(1)]);
}

#[test]
fn a_delisted_server_cannot_relist_itself() {
    let (mut fixture, _) = Fixture::new(1, &[server(1, "a"), server(2, "b")]);
    fixture.handle(Input::Linked(id(1), key(1)));
    fixture.handle(Input::Linked(id(2), key(2)));
    let both = vec![server(1, "a"), server(2, "b")];
    let actions = fixture.handle(Input::Listed(Some(id(2)), vec![server(2, "b")]));
    assert_eq!(actions, [Action::Close(id(1))]);
    assert_eq!(fixture.handle(Input::Listed(Some(id(1)), both)), []);
    assert_eq!(fixture.handle(Input::Lost(id(1))), []);
    assert_eq!(fixture.links.deadline(), None);
}

#[test]
fn a_draining_server_is_replaced_before_it_stops() {
    let servers = [server(1, "a"), server(2, "b"), server(3, "c")];
    let (mut fixture, actions) = Fixture::new(7, &servers);
    let linked = dialled(&actions);
    for server_id in &linked {
        let n = u8::try_from(server_id.as_u128()).unwrap();
        assert_eq!(fixture.handle(Input::Linked(*server_id, key(n))), []);
    }
    let third: Vec<_> = (1..=3).map(id).filter(|server| !linked.contains(server)).collect();
    assert_eq!(dialled(&fixture.handle(Input::Draining(linked[0]))), third);
    let n = u8::try_from(third[0].as_u128()).unwrap();
    assert_eq!(fixture.handle(Input::Linked(third[0], key(n))), [], "the draining link is kept");
    assert_eq!(fixture.handle(Input::Lost(linked[0])), [], "no link is missing once it has ended");
    assert_eq!(linked_count(&fixture.links), DEFAULT_LINKS);
}

#[test]
fn the_link_to_the_only_server_is_kept_while_it_drains() {
    let (mut fixture, _) = Fixture::new(7, &[server(1, "a")]);
    assert_eq!(fixture.handle(Input::Linked(id(1), key(1))), []);
    assert_eq!(fixture.handle(Input::Draining(id(1))), []);
    assert_eq!(fixture.links.deadline(), None);
    assert_eq!(fixture.handle(Input::Lost(id(1))), []);
    assert_eq!(dialled(&fixture.wait().1), [id(1)]);
}

#[test]
fn a_template_can_set_the_number_of_links() {
    let servers: Vec<_> = (1..=4).map(|n| server(n, "a")).collect();
    let (mut fixture, actions) = Fixture::new(3, &servers);
    let first = dialled(&actions);
    let more = dialled(&fixture.handle(Input::LinkCount(4)));
    assert_eq!((first.len(), more.len()), (2, 2));
    for server_id in first.iter().chain(&more) {
        let n = u8::try_from(server_id.as_u128()).unwrap();
        assert_eq!(fixture.handle(Input::Linked(*server_id, key(n))), []);
    }
    assert_eq!(fixture.handle(Input::LinkCount(1)), [], "working links are kept");
    assert_eq!(linked_count(&fixture.links), 4);
}
