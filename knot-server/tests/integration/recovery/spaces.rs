//! Spaces that move with their files, or are recovered with them.

mod moves;
mod recoveries;

use std::path::PathBuf;

use knot_test_support::wait::eventually;

use super::volumes::fixture::Site;

const TEMPLATE: &str = "volumes: {data: /data}";

/// Starts servers with the space `dev` on `alpha`, and gives the space some files.
fn site(servers: usize) -> Site {
    let site = Site::local(servers, TEMPLATE);
    site.shell("dev", "echo home > note; cd data; seq 300000 > large; seq 200 | split -l 1");
    (0..servers).for_each(|n| drop(site.cluster.wait_for(n, "dev", "observed", "running")));
    site
}

/// Returns a hash of the names and the content of all files of `dev`.
fn checksum(site: &Site) -> String {
    site.shell("dev", "find . data/ -type f -print0 | sort -z | xargs -0 cksum | cksum")
}

fn space_id(site: &Site) -> String {
    site.cluster.space(site.through, "dev")["id"].as_str().unwrap().to_owned()
}

/// Returns the directories of a server's volumes.
fn volumes(site: &Site, n: usize) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(site.cluster.servers[n].data.join("volumes"));
    entries.into_iter().flatten().map(|entry| entry.unwrap().path()).collect()
}

/// Waits until `dev` runs on this home and nowhere else, and its agent can be reached.
#[track_caller]
fn wait_for_arrival(site: &Site, home: &str) {
    eventually("the space to run on its home", || {
        let space = site.cluster.space(site.through, "dev");
        let generation = space["generation"].as_str()?;
        let is_there = space["home"] == home
            && space["moving_to"].is_null()
            && generation.starts_with(&format!("{}.", space["term"]));
        assert!(!is_there || space["observed"] != "failed", "{space}");
        let runs = space["observed"] == "running"
            && site.cluster.instances(space["id"].as_str()?).len() == 1;
        (is_there && runs && site.try_knot("space exec dev -- true").is_ok()).then_some(())
    });
}
