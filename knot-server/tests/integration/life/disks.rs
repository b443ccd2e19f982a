//! The loss of a server with its whole disk, in a cluster that has only keepers.

use reqwest::Method;
use serde_json::{Value, json};

use super::{
    cluster::{SERVERS, until},
    rights::Space,
    stage::{Life, Stage},
};

impl Stage {
    /// Destroys a server. The admin continues its spaces, removes it, and adds an empty one with its name.
    pub(super) async fn lose_disk(&mut self, choice: usize) -> Result<bool, String> {
        let (lost, next) = (choice % SERVERS.len(), (choice + 1) % SERVERS.len());
        let live = self.spaces_that_are(Life::Live);
        // No home copies the files of a deleted space again, or those that a failed start has not restored.
        if !self.spaces_that_are(Life::Deleted).is_empty()
            || live.iter().any(|n| self.spaces[*n].seen["observed"] == "failed")
        {
            return Ok(false);
        }
        for n in live.iter().filter(|n| !self.spaces[**n].files.present.is_empty()) {
            self.wait_for_field(next, *n, "/files/keeper").await?;
        }
        self.settle().await?;
        self.told.push(format!("{} loses its disk", SERVERS[lost]));
        self.cluster.servers[lost].lose_disk();
        for n in live {
            let is_home = self.spaces[n].home() == lost;
            if is_home {
                let body = self.continuation(next, n).await?;
                let path = format!("/spaces/{}", self.spaces[n].id);
                self.insist(next, Method::POST, &format!("{path}/recover"), &body).await?;
                let shown = self.look(next, &path).await?;
                self.note_recovery(next, n, &shown);
            }
            self.spaces[n].files.lose_disk(is_home);
        }
        // An earlier server may have had this name.
        let listed = self.look(next, "/servers").await?;
        let mut all = listed["servers"].as_array().unwrap().iter();
        let server = all.find(|server| server["name"] == SERVERS[lost]).unwrap();
        let path = format!("/servers/{}", server["id"].as_str().unwrap());
        self.insist(next, Method::DELETE, &path, &json!({})).await?;
        self.cluster.join(lost, next).await;
        self.cluster.wait_for_links().await.map(|()| true)
    }

    /// Returns the request that continues a space. If the space has files, knot must offer them.
    async fn continuation(&self, server: usize, n: Space) -> Result<Value, String> {
        if self.spaces[n].files.present.is_empty() {
            return Ok(json!({"force": true, "volumes": "empty"}));
        }
        let path = format!("/spaces/{}", self.spaces[n].id);
        until(async || {
            let space = self.look(server, &format!("{path}?files=true")).await?;
            let offer = &space["continuation"];
            if !offer.is_null() {
                return Ok(json!({"term": offer["term"], "snapshot": offer["snapshot"]}));
            }
            // Just after a change of owner, the admin gets a warning in place of the offer.
            let plan = self.look(server, &format!("{path}/recover")).await?.to_string();
            plan.contains("files that a former owner has deleted")
                .then(|| json!({"force": true}))
                .ok_or_else(|| format!("#{n} gets no offer: {space}"))
        })
        .await
    }

    /// Waits until a space has a value at a JSON pointer.
    async fn wait_for_field(&self, server: usize, n: Space, field: &str) -> Result<Value, String> {
        let path = format!("/spaces/{}?files=true", self.spaces[n].id);
        until(async || {
            let space = self.look(server, &path).await?;
            let value = space.pointer(field).filter(|value| !value.is_null());
            value.cloned().ok_or_else(|| format!("#{n} gets no {field}: {space}"))
        })
        .await
    }

    /// Sends a request of the admin that the server must accept.
    async fn insist(
        &mut self,
        server: usize,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<(), String> {
        let response = self.change(&self.admin.clone(), server, method, path, body).await;
        let is_accepted = response.status.is_success();
        is_accepted.then_some(()).ok_or_else(|| format!("{path} is refused: {}", response.text))
    }
}
