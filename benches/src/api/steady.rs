//! Whether the rate of writes through the API lasts: the fifth minute of a load, beside the first.

use knot_test_support::namespaces::Switch;

use super::{
    CLIENTS, Sizes,
    population::{Credential, Population},
    writes::{per_second, with_two_copies},
    wrk::Wrk,
};
use crate::{
    BenchResult,
    figures::format_ms,
    machines,
    table::{self, Aim},
};

pub(crate) async fn measure(switch: &Switch, sizes: Sizes) -> BenchResult<()> {
    println!(
        "{CLIENTS} writers on one of three servers with {} spaces, for five minutes",
        sizes.spaces
    );
    let Some(wrk) = Wrk::find(60) else { return Ok(()) };
    let mut population = Population::of(machines::start(switch, 3)?).await?;
    population.grow_to(sizes.spaces).await?;
    population.settle().await?;
    let writes = with_two_copies(population.edits(Credential::Token));
    let mut rates = [0.0; 5];
    for (minute, rate) in (1..).zip(&mut rates) {
        let before = population.cpu_time()?;
        let load = wrk.run(population.url(), &writes, CLIENTS)?;
        let each = (population.cpu_time()? - before).div_f64(load.requests as f64);
        *rate = load.rate();
        println!(
            "  minute {minute}: {rate:.0} a second, {} of CPU time each; the first server has {}",
            format_ms(each),
            population.memory()?
        );
    }
    let [first, .., fifth] = rates.map(per_second);
    let label = format!("The fifth minute of {CLIENTS} writers who wait for two copies");
    table::row(&label, fifth, ("The first minute", first), Aim::AtLeast(0.95));
    Ok(())
}
