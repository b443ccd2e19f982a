//! A convergence test of your own types and invariants. It runs random schedules of your operations
//! under partitions, crashes and restores, and shrinks a failure to a short story.
//!
//! `cargo run -p knot-core --features sim --example convergence_test`

use knot_core::{
    prelude::*,
    sim::{Action, Search, Test},
};

entity! { struct Shop("shop") { stock: Counter, queue: List<String> } }

pub(crate) fn main() -> Result<(), Box<dyn std::error::Error>> {
    let shop = |change: fn(&mut Shop)| move || Action::upsert("corner", change);
    let test = Test::new()
        .with::<Shop>()
        .operation("deliver one", shop(|shop| shop.stock += 1))
        .operation("sell one if in stock", shop(|shop| shop.stock -= i64::from(shop.stock > 0)))
        .operation("join the queue", shop(|shop| shop.queue.push("a customer".into())))
        .operation("serve the first", shop(|shop| drop(shop.queue.remove(0))))
        .always("there is one shop", |db| db.list::<Shop>().len() <= 1);
    println!("{} schedules passed", test.run(30)?.schedules);

    // This invariant needs agreement, so the test finds two servers that sell the last unit.
    let wrong = test.always("no overselling", |db| db.list::<Shop>().iter().all(|s| s.stock >= 0));
    let failed = wrong.search(&Search::new(5_000).long_every(10));
    println!("{}", failed.err().ok_or("no schedule has oversold")?);
    Ok(())
}
