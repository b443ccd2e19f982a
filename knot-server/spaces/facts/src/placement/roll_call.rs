//! Asks servers for a sign of life, before one of them gets a space or its copies.
//!
//! A server counts as reachable for about two seconds after its death. Only an answer shows that it is up.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use knot_core::{
    id::ServerId,
    net::{Net, RoutedStream},
    replica::CausalityToken,
    wire::{MAX_UNAUTHENTICATED_FRAME, read_frame, write_frame},
};
use serde::Serialize;
use tokio::time::{sleep, timeout};

/// How long a server may take, in addition to two round trips, before a later one is preferred.
const PATIENCE: Duration = Duration::from_millis(500);
/// How long a roll call may take. The route to a dead server is lost sooner.
const LIMIT: Duration = Duration::from_secs(5);

/// A question to one server.
pub struct Question<'a> {
    /// The usual time until the answer.
    pub round_trip: Duration,
    /// Resolves to `true` with the answer, or to `false` once none can come.
    pub answer: BoxFuture<'a, bool>,
}

/// The end of a roll call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// One server has answered, and each other one has too, or is late or lost. For servers that could all do the job.
    Prompt,
    /// Each server has answered or is lost. For servers that must not be passed over because they are slow.
    All,
}

/// The servers of a roll call, in the order in which they were given.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Answers {
    /// The servers that have answered.
    pub present: Vec<ServerId>,
    /// The others.
    pub silent: Vec<ServerId>,
}

/// What is known of a server. It only ever advances.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Awaited,
    Late,
    Lost,
    Present,
}

/// Asks all `servers` at once, for at most five seconds. The server `me` is present without a question.
pub async fn call<'a>(
    me: ServerId,
    servers: &[ServerId],
    until: Until,
    ask: impl Fn(ServerId) -> Question<'a>,
) -> Answers {
    let (mut states, mut events) = (BTreeMap::new(), FuturesUnordered::new());
    for &server in servers {
        if server == me {
            states.insert(server, State::Present);
            continue;
        }
        states.insert(server, State::Awaited);
        let Question { round_trip, answer } = ask(server);
        let outcome = |is_present| if is_present { State::Present } else { State::Lost };
        events.push(answer.map(move |is_present| (server, outcome(is_present))).boxed());
        let patience = sleep(PATIENCE.saturating_add(round_trip.saturating_mul(2)));
        events.push(patience.map(move |()| (server, State::Late)).boxed());
    }
    let answers = async {
        while !is_over(&states, until)
            && let Some((server, new)) = events.next().await
        {
            states.entry(server).and_modify(|state| *state = new.max(*state));
        }
    };
    timeout(LIMIT, answers).await.ok();
    let is_present = |server: &ServerId| states.get(server) == Some(&State::Present);
    let (present, silent) = servers.iter().copied().partition(is_present);
    Answers { present, silent }
}

fn is_over(states: &BTreeMap<ServerId, State>, until: Until) -> bool {
    let one_will_do = until == Until::Prompt && states.values().any(|one| *one == State::Present);
    let enough = if one_will_do { State::Late } else { State::Lost };
    states.values().all(|state| *state >= enough)
}

/// Calls all `servers` over a network, and returns those that do not answer.
pub async fn silent(net: &Net, me: ServerId, servers: &[ServerId]) -> Vec<ServerId> {
    call(me, servers, Until::All, |server| question(net, server)).await.silent
}

/// The variant of the queries between servers that this module sends. With an empty token, a server answers at once.
#[derive(Serialize)]
enum PeerQuery {
    Holds { token: String },
}

/// Returns the question to another server, over its link or through a third server.
pub fn question(net: &Net, server: ServerId) -> Question<'_> {
    let links = net.links();
    let direct = |server: ServerId| links.statistics(server).map(|link| link.round_trip);
    let detour = || Some(links.linked().into_iter().filter_map(direct).max()?.saturating_mul(2));
    let round_trip = direct(server).or_else(detour).unwrap_or_default();
    Question { round_trip, answer: answers(net, server).boxed() }
}

async fn answers(net: &Net, server: ServerId) -> bool {
    let query = PeerQuery::Holds { token: CausalityToken::new().to_text() };
    // If only the link is lost, the second attempt goes through a third server.
    for _ in 0..2 {
        let Ok(RoutedStream { mut send, mut receive, lost, .. }) =
            net.open_routed_app_stream(server).await
        else {
            break;
        };
        let exchange = async {
            write_frame(&mut send, &query, MAX_UNAUTHENTICATED_FRAME).await.ok()?;
            read_frame::<_, bool>(&mut receive, MAX_UNAUTHENTICATED_FRAME).await.ok()?
        };
        if lost.run_until_cancelled(exchange).await.flatten().is_some() {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use uuid::Uuid;

    use super::*;

    /// A server, with times in milliseconds.
    #[derive(Clone, Copy)]
    enum Peer {
        Me,
        /// Its round trip is long, and it answers within one.
        Distant(u64),
        /// It is near, and answers after this time.
        Near(u64),
        /// Its route is lost after two seconds.
        Dead,
        /// It keeps its link, and never answers.
        Hung,
    }
    use Peer::{Dead, Distant, Hung, Me, Near};

    fn id(n: usize) -> ServerId {
        ServerId(Uuid::from_u128(n as u128))
    }

    /// Returns the positions of the servers that are present, and of those that were asked.
    async fn run(peers: &[Peer], until: Until) -> (Vec<usize>, Vec<usize>) {
        let position = |server: ServerId| server.0.as_u128() as usize;
        let me = id(peers.iter().position(|peer| matches!(peer, Me)).unwrap_or(peers.len()));
        let (servers, asked) = (Vec::from_iter((0..peers.len()).map(id)), Mutex::new(Vec::new()));
        let ask = |server| {
            asked.lock().push(position(server));
            let (round_trip, delay, is_present) = match peers[position(server)] {
                Distant(time) => (time, time, true),
                Near(time) => (1, time, true),
                Dead => (1, 2_000, false),
                Hung | Me => (1, u32::MAX.into(), true),
            };
            let answer = sleep(Duration::from_millis(delay)).map(move |()| is_present).boxed();
            Question { round_trip: Duration::from_millis(round_trip), answer }
        };
        let answers = call(me, &servers, until, ask).await;
        assert_eq!(answers.present.len() + answers.silent.len(), peers.len());
        (answers.present.into_iter().map(position).collect(), asked.into_inner())
    }

    async fn present(peers: &[Peer], until: Until) -> Vec<usize> {
        run(peers, until).await.0
    }

    #[tokio::test(start_paused = true)]
    async fn this_server_is_present_without_a_question() {
        assert_eq!(run(&[Dead, Me, Near(1)], Until::Prompt).await, (vec![1, 2], vec![0, 2]));
    }

    #[tokio::test(start_paused = true)]
    async fn each_prompt_answer_counts() {
        assert_eq!(present(&[Near(10), Near(20), Dead], Until::Prompt).await, [0, 1]);
        assert_eq!(present(&[Near(400), Near(1)], Until::Prompt).await, [0, 1]);
    }

    /// The last server would have answered if each silent one had cost its own wait.
    #[tokio::test(start_paused = true)]
    async fn dead_hung_and_slow_servers_are_passed_over_together() {
        let peers = [Dead, Hung, Near(900), Near(1), Near(600)];
        assert_eq!(present(&peers, Until::Prompt).await, [3]);
    }

    #[tokio::test(start_paused = true)]
    async fn distance_is_not_held_against_a_server() {
        assert_eq!(present(&[Distant(900), Me], Until::Prompt).await, [0, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_server_is_better_than_none_but_the_wait_ends() {
        assert_eq!(present(&[Dead, Near(4_000), Hung], Until::Prompt).await, [1]);
        for until in [Until::Prompt, Until::All] {
            assert!(present(&[Dead, Hung, Near(6_000)], until).await.is_empty());
            assert!(present(&[], until).await.is_empty());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_of_all_waits_for_slow_servers() {
        assert_eq!(present(&[Me, Near(4_000), Dead, Hung, Near(1)], Until::All).await, [0, 1, 4]);
    }
}
