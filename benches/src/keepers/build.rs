//! A build on all cores in a space with a keeper, compared with a space without one.

use std::{process::Command, time::Instant};

use super::site::Site;
use crate::{
    BenchResult,
    dev::run,
    figures::Times,
    table::{self, Aim},
};

/// Writes a C file whose code depends on `SEED`. So no two objects are equal, and a backup must store each.
const SOURCE: &str = r#"for n in $(seq 150); do
    echo "unsigned f$n(unsigned *a, unsigned n) { unsigned s = SEED; while (n--) s = s * $n + a[n] % (SEED + $n); return s; }"
done > unit.c"#;

pub(super) async fn measure([units, files, rounds]: [usize; 3]) -> BenchResult<()> {
    println!("{rounds} builds of {units} C files, in spaces with {files} other files");
    if run(Command::new("cc").arg("--version")).is_err() {
        println!("  skipped: cc is missing");
        return Ok(());
    }
    let site = Site::start()?;
    site.0.apply("unkept", "platform: local\nbackup: {keepers: false}\n")?;
    site.knot(&["keepers", "on"])?;
    for (space, template) in [("kept", "plain"), ("alone", "unkept")] {
        site.add_space(space, template, files).await?;
        site.shell(space, SOURCE)?;
    }
    let (mut ours, mut theirs) = (Times::default(), Times::default());
    for round in 1..=rounds {
        let build = format!(
            "rm -rf out; mkdir out; \
             seq {units} | xargs -P $(nproc) -I @ cc -O2 -g -DSEED={round}0@ -c unit.c -o out/@.o; \
             ar rc out/all.a out/*.o"
        );
        // Otherwise the copy of the last build would slow down the space without a keeper. Files that were
        // just written are copied twice.
        site.wait_for_copies(&["kept"]).await?;
        site.wait_for_copies(&["kept"]).await?;
        for (space, times) in [("alone", &mut theirs), ("kept", &mut ours)] {
            let began = Instant::now();
            site.shell(space, &build)?;
            times.add(began);
            println!("  {space}: {:.1?}", began.elapsed());
        }
        println!("  age of the copy at the end of the build: {:.1?}", site.age("kept").await?);
    }
    let peer = ("Without keepers", theirs.median());
    table::times("A build in a space", ours.median(), peer, Aim::AtMost(1.05));
    Ok(())
}
