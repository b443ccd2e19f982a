//! The steps of machines: lost volumes, servers that leave and return, and wrong clocks.

use std::fs;

use serde_json::Value;

use super::{
    cluster::SERVERS,
    files::Tree,
    rights,
    stage::{Away, Stage},
};

/// How wrong a clock can be, in days. A deleted space keeps its volumes for one, and can be undeleted for 30.
const SKEWS: [i64; 5] = [2, 40, -2, 40, 0];

impl Stage {
    /// Removes a tree of a stopped space from its engine, as a prune does.
    pub(super) async fn lose(&mut self, n: rights::Space, tree: Tree) -> Result<bool, String> {
        let (home, id) = (self.spaces[n].home(), self.spaces[n].id.clone());
        let all = self.look(home, "/volumes").await?;
        let is_current = |volume: &&Value| {
            volume["space_id"] == id && volume["name"] == "data" && volume["state"] == "present"
        };
        let volume = all["volumes"].as_array().unwrap().iter().find(is_current);
        // Until a restore has created the volume, the home directory is the one to archive.
        let Some(volume) = volume.filter(|_| self.spaces[n].seen["observed"] == "stopped") else {
            return Ok(false);
        };
        let volume = volume["engine_id"].as_str().unwrap();
        let lost = match &self.cluster.belongings {
            // The engine removes no volume that a container has.
            Some(engine) => [
                engine.remove_system(volume).await?.then_some(Tree::Home),
                (tree == Tree::Volume && engine.remove_volume(volume)).then_some(tree),
            ],
            None => {
                let path = self.cluster.servers[home].config.data.join(match tree {
                    Tree::Volume => format!("volumes/{volume}"),
                    Tree::Home => format!("spaces/{id}/home"),
                });
                let pruned = self.cluster.path(&format!("pruned-{}", self.count));
                [fs::rename(path, pruned).ok().map(|()| tree), None]
            }
        };
        if lost == [None, None] {
            return Ok(false);
        }
        for tree in lost.into_iter().flatten() {
            self.told.push(format!("{} loses the {tree:?} of #{n}", SERVERS[home]));
            self.spaces[n].files.lose(tree);
        }
        self.spaces[n].has_told = false;
        Ok(true)
    }

    /// Stops a server, or cuts it off if it keeps running.
    pub(super) fn leave(&mut self, choice: usize, is_running: bool) -> bool {
        if self.away.is_some() {
            return false;
        }
        let server = choice % SERVERS.len();
        match is_running {
            true => self.cluster.set_cut_off(server, true),
            false => self.cluster.servers[server].stop(),
        }
        self.told.push(format!(
            "{} {}",
            SERVERS[server],
            if is_running { "is cut off" } else { "stops" }
        ));
        self.away = Some(Away {
            server,
            is_running,
            base: self.rights.clone(),
            rights: self.rights.clone(),
            news: Vec::new(),
        });
        true
    }

    pub(super) async fn heal(&mut self) -> Result<bool, String> {
        let Some(away) = self.away.take() else { return Ok(false) };
        self.told.push(format!("{} returns", SERVERS[away.server]));
        self.rights.merge(&away.base, &away.rights);
        self.news.iter_mut().for_each(|news| news.extend_from_slice(&away.news));
        self.cluster.set_cut_off(away.server, false);
        self.cluster.servers[away.server].start().await;
        self.cluster.wait_for_links().await.map(|()| true)
    }

    /// Sets one clock wrong, and the others right.
    pub(super) fn set_clock(&mut self, choice: usize) -> bool {
        let (wrong, days) = (choice % SERVERS.len(), SKEWS[choice % SKEWS.len()]);
        for (n, server) in self.cluster.servers.iter().enumerate() {
            server.clock.set(if n == wrong { days * 86_400_000 } else { 0 });
        }
        self.told.push(format!("the clock of {} is {days} days ahead", SERVERS[wrong]));
        true
    }
}
