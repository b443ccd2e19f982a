//! The operations of `thing`, mixed with further ones. They are apart, so that `seeds.txt` keeps its meaning.

use std::time::Duration;

use knot_core::{
    live::LiveValue,
    replica::Replica,
    schema::Schema,
    sim::{Action, Indexed, Operation},
};
use proptest::prelude::*;
use serde::{Deserialize, Serialize};

use crate::{
    fleet::{self, Fleet, FleetOp},
    thing::Op,
};

#[derive(Serialize, Deserialize)]
struct Load<const SECONDS: u64>(u8, String);

impl<const SECONDS: u64> LiveValue for Load<SECONDS> {
    const KIND: &'static str = "load";
    const GRACE: Duration = Duration::from_secs(SECONDS);
}

#[derive(Clone, Debug)]
pub(crate) enum Mixed {
    Thing(Op),
    Fleet(FleetOp),
    SetLive(u8, u8),
    EndLive(u8),
}

impl Operation for Mixed {
    fn schema() -> Schema {
        Op::schema().with::<Fleet>()
    }

    fn indexed() -> Vec<Indexed> {
        Op::indexed()
    }

    fn strategy() -> BoxedStrategy<Self> {
        prop_oneof![
            9 => Op::strategy().prop_map(Self::Thing),
            9 => FleetOp::strategy().prop_map(Self::Fleet),
            2 => (0..2_u8, any::<u8>()).prop_map(|(key, n)| Self::SetLive(key, n)),
            1 => (0..2_u8).prop_map(Self::EndLive),
        ]
        .boxed()
    }

    fn check_converged(replicas: &[Replica]) -> Result<(), String> {
        replicas.first().map_or(Ok(()), fleet::check)
    }

    fn action(&self) -> Action {
        match self {
            Self::Thing(op) => op.action(),
            Self::Fleet(op) => op.action(),
            Self::SetLive(key, n) => {
                // Some values need a message of their own.
                let padding = "x".repeat(if *n >= 224 { 33_000 } else { 0 });
                match n % 2 {
                    0 => Action::set_live(&key.to_string(), &Load::<0>(*n, padding)),
                    _ => Action::set_live(&key.to_string(), &Load::<1>(*n, padding)),
                }
            }
            Self::EndLive(key) => Action::end_live::<Load<0>>(&key.to_string()),
        }
    }
}
