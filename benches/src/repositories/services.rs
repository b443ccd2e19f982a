//! The repository with three Compose services. Each time ends when all three have answered by their names.

use std::{process::Command, time::Instant};

use knot_test_support::{engine::remove_labelled, images::Layer};
use serde_json::json;

use super::{Bench, IS_FINISHED, Pair};
use crate::{BenchResult, dev::run, figures::print_ratio, table::Aim};

/// Number of restarts of a service in a round.
const RESTARTS: usize = 7;
/// Asks each service until it listens.
const ASK_ALL: &str = "for address in db:5432/name cache:6379/hostname web:8080/README; do
    until wget -qO /dev/null $address 2>/dev/null; do usleep 10000; done
done";

pub(super) fn measure(bench: &Bench, rounds: usize) -> BenchResult<()> {
    let script = format!("{}\n{ASK_ALL}", IS_FINISHED.join(" "));
    let command = ["timeout", "60", "sh", "-ec", script.as_str()];
    let [mut first, mut second, mut restart] = [(); 3].map(|()| Pair::default());
    for round in 0..rounds {
        // Compose would adopt another project of the same name.
        let [ours, theirs] =
            ["ours", "theirs"].map(|side| format!("{side}-{}-{round}", std::process::id()));
        publish(bench, &ours);
        publish(bench, &theirs);
        for (pair, copy) in [(&mut first, "a"), (&mut second, "b")] {
            pair.knot.push(bench.create(&ours, &format!("{ours}-{copy}"), &command)?);
            pair.other.push(bench.reference(&theirs, &format!("{theirs}-{copy}"), &command)?);
        }
        for _ in 0..RESTARTS {
            let began = Instant::now();
            bench.knot(&["space", "restart", &format!("{ours}-b"), "--service", "db"])?;
            restart.knot.push(began.elapsed());
            let (project, began) = (format!("{theirs}-b_devcontainer"), Instant::now());
            run(Command::new(&bench.compose).args(["--project-name", &project, "restart", "db"]))?;
            restart.other.push(began.elapsed());
        }
        for copy in ["a", "b"] {
            bench.knot(&["space", "delete", &format!("{ours}-{copy}")])?;
            // The engine has addresses for only about thirty networks.
            let project = format!("com.docker.compose.project={theirs}-{copy}_devcontainer");
            remove_labelled(None, &[project]);
        }
    }
    first.print(
        "The first start, with three Compose services",
        "`devcontainer up`",
        Aim::AtMost(0.7),
    );
    print_ratio(
        "  a second space / `devcontainer up` with its caches",
        second.knot.median(),
        second.other.median(),
    );
    restart.print("The restart of a service", "`docker compose restart`", Aim::AtMost(1.3));
    Ok(())
}

/// Publishes the repository, and an image for each service. One service has a volume, and one a bind.
///
/// None has a health check: Compose would wait for its interval, and knot would not.
fn publish(bench: &Bench, name: &str) {
    let [db, cache, web] = ["db", "cache", "web"].map(|service| {
        let layers = [Layer::Base, Layer::Unique];
        bench.registry.push_image(
            &format!("{name}-{service}"),
            &layers,
            json!({"StopSignal": "SIGKILL"}),
        )
    });
    let label = bench.registry.label();
    let compose = format!(
        "services:
  app: {{build: {{context: ., dockerfile: Dockerfile}}, command: sleep 9999, volumes: ['..:/work'], depends_on: [db, cache]}}
  db: {{image: '{db}', command: sh -c 'echo db > /data/name; exec httpd -fp 5432 -h /data', volumes: ['rows:/data']}}
  cache: {{image: '{cache}', command: httpd -fp 6379 -h /etc}}
  web: {{image: '{web}', command: httpd -fp 8080 -h /srv, volumes: ['..:/srv:ro']}}
volumes: {{rows: {{labels: ['{label}']}}}}
networks: {{default: {{labels: ['{label}']}}}}
"
    );
    let properties =
        json!({"dockerComposeFile": "compose.yaml", "service": "app", "workspaceFolder": "/work"});
    bench.publish_with(name, properties, &[(".devcontainer/compose.yaml", &compose)]);
}
