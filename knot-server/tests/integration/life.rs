//! The life of a space, as a property: three servers in this process run spaces with the real agent, while users,
//! admins and machines take random steps. After each step, a model says who may read each marked file and secret,
//! and which files the owners must still have.
//!
//! The spaces are local ones, or in the slow tier containers that keep their systems. The cluster has a backup
//! store, unless the story begins with `UseKeepers`. Only such stories lose whole disks.
//!
//! `KNOT_LIFE_SEED` sets the seed of the first story, and `KNOT_LIFE_SECONDS` how long further ones begin.
//! `KNOT_LIFE_STORY` replays the story that a failure has printed. `KNOT_LOG=info` shows the servers' logs.
//!
//! Give each new route a step here, or a reason why it needs none.

mod checks;
pub(crate) mod cluster;
mod disks;
mod engine;
mod files;
mod play;
mod rights;
mod routes;
mod stage;
mod story;
mod troubles;

use std::{
    env,
    time::{Duration, Instant},
};

use knot_server_monitoring::telemetry::{LogFormat, Telemetry};
use knot_test_support::budget;

use self::{
    cluster::Ports,
    engine::Engine,
    stage::Stage,
    story::{Action, Story},
};

/// How long a story that has failed is shortened.
const SHRINK_TIME: Duration = Duration::from_secs(240);

/// Every action once. The servers must accept each step, so the random stories cannot pass by being refused.
const TOUR: &str = "
    Create Write BackUp Share:user=1 Restart Write:by=1:through=1 Unshare:user=1:through=2 Consent Rename Extend Restart
    ChangeSecret DeleteSecret AddSecret ChangeDeployKey:other=1 DeleteDeployKey AddDeployKey SetVariable
    WithdrawConsent Move:other=1 Stop LoseVolume Start Write Restore RestoreAsNew Copy Delete:space=1 Delete:space=1
    StopServer:other=2 Offer:user=2 Decline:user=2 Offer:user=2 WithdrawOffer:user=2 Offer:user=1 Accept:user=1
    Write Delete Heal Undelete:through=2 Leave:user=1 Join:user=1 SetRole:user=2:other=1 Disable:user=2
    Enable:user=2 DeleteUser:user=2 AllowMount DenyMount SetClock:other=1 Start Partition:other=1
    Share:user=0:apart Reset:user=1 Recover Heal ChangeTemplate:other=1 Stop LoseVolume:other=1 StartEmpty
";

/// The steps that concern a system: it is reset on its home, in a copy, after a move, and after a recovery.
/// Only containers can be confined here, or have a gate.
const TOUR_WITH_SYSTEMS: &str = "
    Create Write Offer:user=1 Accept:user=1 Consent Restart Rebuild Write BackUp Copy:other=1 ChangeImage
    Start:space=1 Delete:space=1 Move:other=1 Write BackUp Stop LoseVolume:other=1 Start
    StopServer:other=1 Recover:other=2 Rebuild Heal
    ChangeTemplate:other=5 CreateConfined Write:space=1 AllowHost DenyHost Copy:space=1:other=1 Start:space=2
    Delete:space=1 Undelete:space=1 TakeOver:space=2 DeleteToken:space=1
";

/// Each server loses its disk: as the home or the keeper of a running space, and of a stopped one.
const TOUR_WITH_KEEPERS: &str = "
    UseKeepers Create Write Share:user=1 BackUp Write LoseDisk Write:by=1 Offer:user=1 Accept:user=1
    BackUp Stop LoseDisk:other=1 LoseDisk:other=2 Start Write Delete Undelete
";

/// The ports of the servers, and the engine if their spaces are containers.
type Ground<'a> = (Ports, Option<&'a Engine>);

/// A property that does not hold.
struct Failure {
    /// The steps up to the one that has shown it, and those of them that had an effect.
    story: Story,
    effective: Story,
    /// Whether it has shown only after all troubles had ended.
    is_at_the_end: bool,
    /// The steps in sentences.
    told: Vec<String>,
    violation: String,
}

/// Plays a story on a new cluster, with or without its end. Returns the steps that had an effect, and all in sentences.
fn play(
    story: &Story,
    (ports, engine): Ground<'_>,
    has_end: bool,
) -> Result<(Story, Vec<String>), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut stage = Box::pin(Stage::new(ports, engine, story.has_store())).await;
        let (mut played, mut effective, mut is_at_the_end) = <(Story, Story, bool)>::default();
        let result = async {
            for step in &story.0 {
                tracing::info!(step = %Story(vec![*step]));
                played.0.push(*step);
                effective.0.push(*step);
                if !Box::pin(stage.play(*step)).await? {
                    effective.0.pop();
                }
            }
            is_at_the_end = true;
            if has_end { Box::pin(stage.finish()).await } else { Ok(()) }
        };
        match result.await {
            Ok(()) => Ok((effective, stage.told)),
            Err(violation) => Err(Failure {
                story: played,
                effective,
                is_at_the_end,
                told: stage.told,
                violation,
            }),
        }
    })
}

/// Leaves out ever smaller parts of a story, for as long as it still fails.
fn shrink(mut failure: Failure, ground: Ground<'_>) -> Failure {
    let began = Instant::now();
    let mut length = failure.effective.0.len().div_ceil(3);
    while length > 0 {
        let mut end = failure.effective.0.len();
        while end >= length && began.elapsed() < SHRINK_TIME {
            let mut shorter = failure.effective.clone();
            shorter.0.drain(end - length..end);
            failure = play(&shorter, ground, failure.is_at_the_end).err().unwrap_or(failure);
            end = (end - length).min(failure.effective.0.len());
        }
        length /= 2;
    }
    failure
}

fn describe(Failure { story, told, violation, .. }: &Failure) -> String {
    format!("{violation}\n\n{}\n\nKNOT_LIFE_STORY='{story}'", told.join("\n"))
}

fn number(variable: &str) -> Option<u64> {
    env::var(variable).ok().map(|text| text.parse().expect(variable))
}

fn take_tour(tour: &str, engine: Option<&Engine>) {
    let tour: Story = tour.parse().unwrap();
    budget::take_servers(3);
    let played = play(&tour, (Ports::new(), engine), true);
    let (effective, told) = played.unwrap_or_else(|failure| panic!("{}", describe(&failure)));
    assert_eq!(effective.to_string(), tour.to_string(), "{}", told.join("\n"));
}

fn play_stories(engine: Option<&Engine>) {
    budget::take_servers(3);
    let _logs = env::var("KNOT_LOG").map(|level| Telemetry::start(None, LogFormat::Text, &level));
    let ground = (Ports::new(), engine);
    if let Ok(story) = env::var("KNOT_LIFE_STORY") {
        let result = play(&story.parse().unwrap(), ground, true);
        return drop(result.unwrap_or_else(|failure| panic!("{}", describe(&failure))));
    }
    let first = number("KNOT_LIFE_SEED").unwrap_or(0);
    let end = Instant::now() + Duration::from_secs(number("KNOT_LIFE_SECONDS").unwrap_or(0));
    for seed in (first..).take_while(|seed| *seed == first || Instant::now() < end) {
        // The servers share the engine, so it would survive their disks.
        let loses_disks = engine.is_none() && seed % 4 == 3;
        let story = if loses_disks { Story::with_keepers(seed) } else { Story::random(seed) };
        match play(&story, ground, true) {
            Ok((effective, _)) => {
                println!("seed {seed}: {} steps had an effect", effective.0.len())
            }
            Err(failure) => {
                println!("seed {seed} fails: {}", describe(&failure));
                panic!("seed {seed}, shortened: {}", describe(&shrink(failure, ground)));
            }
        }
    }
}

#[test]
#[ignore = "slow, often"]
fn a_tour_takes_every_step() {
    let tours: Story = format!("{TOUR} {TOUR_WITH_SYSTEMS} {TOUR_WITH_KEEPERS}").parse().unwrap();
    for action in Action::all() {
        assert!(tours.0.iter().any(|step| step.action == action), "the tours lack {action:?}");
    }
    take_tour(TOUR, None);
}

#[test]
#[ignore = "slow"]
fn a_tour_with_systems() {
    let Some(engine) = Engine::find() else { return };
    take_tour(TOUR_WITH_SYSTEMS, Some(&engine));
}

#[test]
#[ignore = "slow"]
fn a_tour_with_lost_disks() {
    take_tour(TOUR_WITH_KEEPERS, None);
}

#[test]
#[ignore = "slow"]
fn a_space_that_is_deleted_at_once_gets_a_keeper_first() {
    // The start waits for the keeper's files. Until they arrive, a backup is refused.
    take_tour(
        "UseKeepers Create Write Copy Delete:space=1 Undelete Start:space=1 BackUp:space=1",
        None,
    );
}

#[test]
#[ignore = "slow, often"]
fn no_file_is_lost_in_silence_and_no_secret_reaches_the_wrong_person() {
    play_stories(None);
}

#[test]
#[ignore = "takes minutes for each story: `.ci/release life` runs it"]
fn the_same_holds_for_systems() {
    let Some(engine) = Engine::find() else { return };
    play_stories(Some(&engine));
}
