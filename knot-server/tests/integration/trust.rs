//! Nobody gets more than was given, and nobody gets less.
//!
//! Three users, an admin and a confined token act out histories, which `generate` makes from a seed. Each secret, file,
//! backup, set and port has a marker. After each step, everybody tries each way to each marker, and `model` says who may
//! see it and who must. It shares no code with knot.
//!
//! `KNOT_SIM_SEED` sets the first seed, and `KNOT_SIM_CASES` the number of histories. A failure prints its story.

mod deeds;
mod docker;
mod generate;
mod home;
mod model;
mod past;
mod play;
mod servers;
mod things;

use std::{
    collections::BTreeSet,
    env,
    panic::{AssertUnwindSafe, catch_unwind},
};

use self::{
    deeds::{Kind, Way},
    docker::Docker,
    play::{History, Site},
    servers::Servers,
};

/// How many histories use the same servers. A new cluster costs more than a history, and an old one gets slow.
const HISTORIES_PER_SITE: usize = 25;
/// After this many failures, no further history is played.
const MAX_FAILURES: usize = 5;
/// All that somebody can see, by the way to it.
const SIGHTS: [(Way, Kind); 13] = [
    (Way::Command, Kind::File),
    (Way::Command, Kind::Backup),
    (Way::Command, Kind::Set),
    (Way::Command, Kind::Port),
    (Way::Command, Kind::Variable),
    (Way::Command, Kind::Parameter),
    (Way::Command, Kind::Key),
    (Way::Command, Kind::DeployKey),
    (Way::Command, Kind::Agent),
    (Way::Port, Kind::Port),
    (Way::Backup, Kind::File),
    (Way::Backup, Kind::Backup),
    (Way::Set, Kind::Set),
];

#[test]
fn everybody_sees_what_was_given_and_nothing_else() {
    play_all(12, &SIGHTS, || Some(Servers::start()));
}

#[test]
#[ignore = "slow"]
fn on_docker_networks_and_forwarded_agents_follow_the_same_model() {
    play_all(3, &[(Way::Command, Kind::Port), (Way::Command, Kind::Agent)], Docker::start);
}

/// Plays a `usual` number of histories. The model must demand the `wanted` sights in them, or they prove too little.
fn play_all<S: Site>(usual: usize, wanted: &[(Way, Kind)], start: impl Fn() -> Option<S>) {
    let number = |name| env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let (first, count) = (number("KNOT_SIM_SEED"), number("KNOT_SIM_CASES"));
    let count = count.map_or(first.map_or(usual, |_| 1), |count| count.try_into().unwrap());
    let mut seeds = (first.unwrap_or(0)..).take(count).peekable();
    let (mut failed, mut demanded) = (Vec::new(), BTreeSet::new());
    while seeds.peek().is_some() && failed.len() < MAX_FAILURES {
        let Some(mut site) = start() else { return };
        for seed in seeds.by_ref().take(HISTORIES_PER_SITE) {
            let mut history = History::new(&mut site, seed);
            if catch_unwind(AssertUnwindSafe(|| history.play())).is_err() {
                eprintln!(
                    "{}\nplay this again with KNOT_SIM_SEED={seed}",
                    history.story.join("\n")
                );
                failed.push(seed);
                break;
            }
            demanded.append(&mut history.demanded);
        }
    }
    assert!(failed.is_empty(), "these seeds have failed: {failed:?}");
    let lacking = Vec::from_iter(wanted.iter().filter(|sight| !demanded.contains(sight)));
    assert!(count < usual || lacking.is_empty(), "no history has demanded {lacking:?}");
}
