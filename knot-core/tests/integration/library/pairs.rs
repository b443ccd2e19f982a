//! A property of two versions of a type that differ by one allowed change.
//!
//! The *wide* version reads all data, and the *narrow* one may not. An edit by either must have the result that the same
//! code has on the wide version's plain struct, or fail and change nothing. It may fail only as `allowed` says. Through
//! all steps, counts add up and no largest value falls. The oracle compares JSON, and knows no stored key.
//!
//! `PROPTEST_CASES` and `PROPTEST_RNG_SEED` choose more and other stories.

mod allowed;
mod changes;
mod counts;
mod declarations;
mod program;
mod reverts;
mod story;

use proptest::{prelude::*, sample::select};

use self::{
    changes::{Op, Place},
    declarations::Difference,
    program::Way,
    story::{Side, Step, Story},
};

fn step() -> impl Strategy<Value = Step> {
    let side = || prop_oneof![3 => Just(Side::Narrow), 1 => Just(Side::Wide)];
    let change = || (select(Op::ALL), select(Place::ALL), 0..4_u8);
    prop_oneof![
        16 => (side(), select(Way::ALL), change()).prop_map(|(side, way, change)| Step::Edit(side, way, change)),
        3 => change().prop_map(Step::EditConcurrently),
        1 => (0..3_u8).prop_map(Step::CountConcurrently),
        2 => (side(), select(Place::RETURNING)).prop_map(|(side, place)| Step::ClearAndRevert(side, place)),
        3 => Just(Step::Enrich),
        1 => side().prop_map(Step::InsertCopy),
        1 => Just(Step::ImportStale),
        1 => Just(Step::Race),
        1 => side().prop_map(Step::SeedLate),
        5 => (side(), 0..16_usize).prop_map(|(side, to)| Step::Revert(side, to)),
        1 => side().prop_map(Step::Undelete),
        2 => side().prop_map(Step::Export),
    ]
}

fn play(difference: Difference, steps: &[Step]) {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.unwrap();
    let _context = runtime.enter();
    let mut story = Story::begin(difference);
    steps.iter().for_each(|step| story.play(*step));
}

#[test]
fn two_reverts_by_an_older_version_return_no_right() {
    let insert = Step::Edit(Side::Wide, Way::Edit, (Op::Insert, Place::List, 0));
    let revert = |to| Step::Revert(Side::Narrow, to);
    play(Difference::AddMember, &[insert, Step::Enrich, Step::Enrich, revert(1), revert(2)]);
}

#[test]
fn a_swap_moves_no_unknown_variant() {
    let swap = |at| Step::Edit(Side::Narrow, Way::Edit, (Op::Swap, Place::List, at));
    play(Difference::AddVariant, &[0, 1, 2, 3].map(swap));
}

#[test]
fn items_trade_values_despite_unknown_and_retired_members() {
    let edit = |op, place| Step::Edit(Side::Narrow, Way::Edit, (op, place, 0));
    let steps =
        [edit(Op::Count, Place::Map), edit(Op::Switch, Place::Map), edit(Op::Switch, Place::Keyed)];
    for difference in [Difference::AddMember, Difference::RetireMember] {
        play(difference, &steps);
    }
}

#[test]
fn a_removed_item_returns_with_its_latest_counts() {
    let clear = Step::Edit(Side::Narrow, Way::Edit, (Op::Clear, Place::List, 0));
    let concurrently = Step::ClearAndRevert(Side::Narrow, Place::Map);
    for difference in [Difference::AddMember, Difference::RetireMember] {
        play(difference, &[concurrently, Step::Enrich, clear, Step::Revert(Side::Wide, 0)]);
    }
}

#[test]
fn a_reset_by_key_keeps_unknown_members_and_can_be_reverted() {
    let reset = |side| Step::Edit(side, Way::Edit, (Op::Reset, Place::Keyed, 1));
    for difference in [Difference::AddMember, Difference::RetireMember] {
        play(difference, &[reset(Side::Narrow), reset(Side::Wide), Step::Revert(Side::Wide, 1)]);
    }
}

#[test]
fn an_outdated_body_merges_with_a_concurrent_edit() {
    let store = |op| Step::EditConcurrently((op, Place::Keyed, 1));
    play(Difference::AddMember, &[Step::CountConcurrently(1), store(Op::Put), store(Op::Assign)]);
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 48,
        max_shrink_iters: 200,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn no_version_loses_or_moves_what_it_cannot_read(
        difference in select(Difference::ALL),
        steps in prop::collection::vec(step(), 1..24),
    ) {
        play(difference, &steps);
    }
}
