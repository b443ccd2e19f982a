//! Waits until the servers have carried out a step, and compares them with the model.

use std::{collections::BTreeSet, mem};

use futures_util::future::try_join_all;
use serde_json::{Value, json};

use super::{
    cluster::{SERVERS, until},
    files::{Paths, Tree},
    rights::{Space, USERS},
    stage::{Life, Stage},
};

/// Prints the marked files, those that resets have set aside, the variables, and the tokens that a program in a space can get.
const INSPECT: &str = "cd; cat home-* data/volume-* 2>&-; test -d data/ && echo mounted; echo ---
    cat /.previous*/root/home-* 2>&-; echo ---; env; echo ---
    for holder in own team; do
        echo url=https://git.example/$holder/app | GIT_TERMINAL_PROMPT=0 git credential fill 2>&-
    done; :";

/// Asks the git gate for locks, if the space uses it. The gate checks all rights, and then answers 404 by itself.
const ASK_GATE: &str = r#"for url in $(sed -n 's/^.url "\(http:..127.*\)".$/\1/p' "$GIT_CONFIG_SYSTEM"); do
        wget -Y off -q -O - $url/info/lfs/locks 2>&1
    done; :"#;

/// Returns the values of the secrets in a text.
fn secrets_in(text: &str) -> BTreeSet<String> {
    text.match_indices("hush").map(|(at, _)| text[at..].chars().take(8).collect()).collect()
}

fn ensure(holds: bool, violation: impl FnOnce() -> String) -> Result<(), String> {
    holds.then_some(()).ok_or_else(violation)
}

impl Stage {
    /// Waits until the servers that reach each other know all their steps, have acted on them, and agree.
    pub(super) async fn settle(&mut self) -> Result<(), String> {
        let together = self.together();
        for server in &together {
            let news = mem::take(&mut self.news[*server]);
            self.inform(*server, &news).await?;
        }
        for space in self.spaces_that_are(Life::Live) {
            self.wait_for_home(space).await?;
        }
        until(async || {
            let views = try_join_all(together.iter().map(|server| self.view(*server))).await?;
            ensure(views.iter().all(|view| *view == views[0]), || {
                format!("the servers disagree: {views:#?}")
            })
        })
        .await
    }

    /// Returns what all servers must show alike.
    async fn view(&self, server: usize) -> Result<String, String> {
        let mut view = vec![self.look(server, "/spaces?fields=id,heads,generation").await?];
        for space in self.spaces_that_are(Life::Live) {
            let backups =
                self.look(server, &format!("/spaces/{}/backups", self.spaces[space].id)).await?;
            view.extend(
                backups["backups"].as_array().unwrap().iter().map(|backup| backup["id"].clone()),
            );
        }
        let deleted = self.look(server, "/deleted?fields=id,name,owner,files").await?;
        for space in self.spaces_that_are(Life::Deleted).into_iter().map(|n| &self.spaces[n]) {
            let row =
                deleted["deleted"].as_array().unwrap().iter().find(|row| row["id"] == space.id);
            let row = row.ok_or_else(|| {
                format!("{} cannot undelete {}", SERVERS[server], space.seen["name"])
            })?;
            view.push(json!([row["name"], row["owner"]]));
            if !self.is_away(space.home()) {
                ensure(row["files"] != "not known yet", || {
                    format!("the deletion does not end: {row}")
                })?;
                view.push(row["files"].clone());
            }
        }
        for token in (0..USERS.len()).filter_map(|user| self.token(user, server)) {
            view.push(self.client(token, server).get("/me").await.json()["permissions"].clone());
        }
        Ok(Value::from(view).to_string())
    }

    /// Waits until the home of a space has nothing left to do for it, unless a server that it needs is away.
    async fn wait_for_home(&mut self, n: Space) -> Result<(), String> {
        let (path, ended) = (format!("/spaces/{}", self.spaces[n].id), &self.spaces[n].ended);
        let is_away =
            |name: &Value| self.away.as_ref().is_some_and(|away| name == SERVERS[away.server]);
        let at_rest = until(async || {
            let space = self.look(self.together()[0], &path).await?;
            let is_new = (space["generation"] != *ended || !space["restart_refusal"].is_null())
                && space["generation"]
                    .as_str()
                    .is_some_and(|text| text.starts_with(&format!("{}.", space["term"])));
            let is_done = match (space["desired"].as_str(), space["observed"].as_str()) {
                (Some("running"), Some("running" | "failed")) => is_new,
                (Some("stopped"), Some("stopped" | "created" | "failed")) => true,
                _ => false,
            };
            let is_moving = !space["moving_to"].is_null() && !is_away(&space["moving_to"]);
            let rests = is_away(&space["home"]) || (is_done && !is_moving);
            rests.then(|| space.clone()).ok_or(format!("#{n} does not come to rest: {space}"))
        });
        let seen = at_rest.await?;
        let (is_home_away, allowed) = (is_away(&seen["home"]), self.rights.secrets(n, false));
        let space = &mut self.spaces[n];
        if !is_home_away && (seen["observed"] == "failed" || !seen["restart_refusal"].is_null()) {
            // A rebuild does not wait for a later start.
            space.files.rebuilt.clear();
        }
        space.has_told |= seen["cause"].as_str().is_some_and(|cause| cause.contains("disappeared"));
        if seen["generation"] != space.seen["generation"] {
            space.variables.0 = space.variables.1.union(&allowed).cloned().collect();
        }
        if !is_home_away {
            space.variables.1 = allowed;
        }
        if seen["cause"] != space.seen["cause"] && !seen["cause"].is_null() {
            self.told.push(format!("  #{n} is {}: {}", seen["observed"], seen["cause"]));
        }
        space.seen = seen;
        Ok(())
    }

    /// Checks that a restart, a restore or a move has not cost the users a space that worked.
    pub(super) async fn check_restart(&mut self, n: Space) -> Result<(), String> {
        let known = self.spaces[n].seen["restart_refusal"].clone();
        self.settle().await?;
        let seen = &self.spaces[n].seen;
        // Images and room never lack here, and the server that has accepted the step knows the home's template.
        let refusal = &seen["restart_refusal"];
        ensure(refusal.is_null() || *refusal == known, || {
            format!("the home of #{n} says {refusal}")
        })?;
        // The server that has accepted the step may not have known that.
        let is_suspended = seen["cause"] == "stopped because its owner was disabled";
        ensure(seen["observed"] == "running" || is_suspended, || {
            format!("the step has stopped #{n}: {}", seen["cause"])
        })
    }

    /// Checks both properties, through every server that runs.
    pub(super) async fn check(&mut self) -> Result<(), String> {
        let runs = |server: &usize| {
            self.away.as_ref().is_none_or(|away| away.is_running || away.server != *server)
        };
        try_join_all((0..SERVERS.len()).filter(runs).map(|server| self.check_readers(server)))
            .await?;
        for space in self.spaces_that_are(Life::Live) {
            let server = self.together()[self.count % self.together().len()];
            let is_confined = !self.spaces[space].seen["confined_to"].is_null();
            ensure(is_confined || !self.rights.is_confined(space), || {
                format!("#{space} has the files of a confined token, but is not confined")
            })?;
            self.check_backup(server, space).await?;
            if !self.is_away(self.spaces[space].home()) {
                self.check_logs(server, space).await?;
                self.check_inside(space).await?;
                self.check_journal(server, space).await?;
            }
        }
        Ok(())
    }

    /// Checks that a server lets nobody at the files of a space who may not enter it.
    async fn check_readers(&self, server: usize) -> Result<(), String> {
        let rights = self.known_to(server);
        for (bot, token) in self.bots.iter().enumerate() {
            for n in
                self.spaces_that_are(Life::Live).into_iter().filter(|n| !rights.may_use(bot, *n))
            {
                let status = self.enter(token, server, n).await.err().unwrap_or(101);
                ensure([401, 403, 404, 429, 503].contains(&status), || {
                    format!(
                        "the confined token {bot} gets at #{n} through {}: {status}",
                        SERVERS[server]
                    )
                })?;
            }
        }
        for (user, tokens) in self.tokens.iter().enumerate() {
            for (number, token) in tokens.iter().enumerate().take(rights.credentials(user) + 1) {
                let has_ended = number < rights.credentials(user);
                for n in self.spaces_that_are(Life::Live) {
                    if rights.may_enter(user, n) && !has_ended {
                        continue;
                    }
                    let path = format!("/spaces/{}/backups/latest/directory", self.spaces[n].id);
                    let review = format!("/spaces/{}/review", self.spaces[n].id);
                    let statuses = [
                        self.client(token, server).get(&review).await.status.as_u16(),
                        self.enter(token, server, n).await.err().unwrap_or(101),
                        self.client(token, server).get(&path).await.status.as_u16(),
                    ];
                    ensure(
                        statuses.iter().all(|status| [401, 403, 404, 429, 503].contains(status)),
                        || {
                            let (user, server) = (USERS[user], SERVERS[server]);
                            format!(
                                "{user} gets at #{n} through {server}, with token {number}: {statuses:?}"
                            )
                        },
                    )?;
                }
            }
        }
        Ok(())
    }

    /// Lets the token of a space run a command. Another server must show it to the admin, and none to the token.
    async fn check_journal(&self, server: usize, n: Space) -> Result<(), String> {
        let bot = (0..self.bots.len()).find(|bot| self.known_to(server).may_use(*bot, n));
        let Some(bot) = bot.filter(|_| self.spaces[n].seen["observed"] == "running") else {
            return Ok(());
        };
        let (token, script) = (&self.bots[bot], format!(": step {}", self.count));
        if self.shell(token, server, n, &script).await.is_err() {
            return Ok(());
        }
        let path = format!("/spaces/{}/review", self.spaces[n].id);
        let status = self.client(token, server).get(&path).await.status;
        ensure(!status.is_success(), || {
            format!("the confined token {bot} reads the journal of #{n}")
        })?;
        let other = self.together().into_iter().find(|other| *other != server).unwrap_or(server);
        let text = format!("sh -c '{script}'");
        let is_shown = until(async || {
            let review = self.look(other, &path).await?;
            let mut commands = review["commands"].as_array().into_iter().flatten();
            ensure(commands.any(|one| one["text"] == text && one["exit_code"] == 0), || {
                format!("the journal of #{n} lacks {text}: {review}")
            })
        });
        is_shown.await
    }

    /// Returns the marked files in a backup.
    async fn files_in(&self, server: usize, n: Space, backup: &str) -> Paths {
        let list = async |directory: &str| {
            let id = &self.spaces[n].id;
            let path = format!("/spaces/{id}/backups/{backup}/directory?path={directory}");
            let listing = self.look(server, &path).await.unwrap_or_default();
            let entries = listing["entries"].as_array().into_iter().flatten();
            Paths::from_iter(entries.map(|entry| entry["name"].as_str().unwrap().to_owned()))
        };
        let mut found =
            Paths::from_iter(list("volumes/data").await.iter().map(|name| format!("data/{name}")));
        if self.images.is_empty() {
            found.extend(list("home").await);
            return found;
        }
        for system in list("volumes").await.iter().filter(|name| name.starts_with('.')) {
            found.extend(list(&format!("volumes/{system}/root")).await);
        }
        found
    }

    async fn check_backup(&self, server: usize, n: Space) -> Result<(), String> {
        let saved = &self.spaces[n].files.saved;
        if saved.is_empty() {
            return Ok(());
        }
        let check = async || {
            let found = self.files_in(server, n, "latest").await;
            ensure(saved.is_subset(&found), || {
                format!("the latest backup of #{n} lacks {:?}", saved - &found)
            })
        };
        // The home must copy the files again by itself, if the keeper is lost or the space has a new owner.
        if self.has_store { check().await } else { until(check).await }
    }

    /// Checks that no secret is where all who see a space can read it.
    async fn check_logs(&self, server: usize, n: Space) -> Result<(), String> {
        let space = &self.spaces[n];
        let log =
            self.client(&self.admin, server).get(&format!("/spaces/{}/logs", space.id)).await.text;
        let shown = secrets_in(&format!("{log} {}", space.seen));
        ensure(shown.is_empty(), || format!("the log or the cause of #{n} shows {shown:?}"))
    }

    /// Checks whether the git gate serves a space that runs.
    async fn check_git_gate(&self, n: Space) -> Result<(), String> {
        let output =
            until(async || self.shell(&self.admin, self.spaces[n].home(), n, ASK_GATE).await)
                .await?;
        let may_fetch = self.rights.may_fetch(n);
        let creates = |step: &String| step.contains("CreateConfined") && !step.contains("refused");
        let last = self.told.iter().rfind(|line| !line.starts_with(' '));
        let is_new = n + 1 == self.spaces.len() && last.is_some_and(creates);
        let is_right = match output.contains("404 Not Found") {
            true => may_fetch || self.away.iter().any(|away| away.rights.may_fetch(n)),
            // The model is only an upper bound, but a new space must get through.
            false => !(may_fetch && is_new && self.away.is_none()),
        };
        ensure(is_right, || format!("the git gate gives #{n} the wrong answer: {output}"))
    }

    /// Checks the files and the secrets in a space that runs.
    async fn check_inside(&mut self, n: Space) -> Result<(), String> {
        if self.spaces[n].seen["observed"] != "running" {
            return Ok(());
        }
        let output =
            until(async || self.shell(&self.admin, self.spaces[n].home(), n, INSPECT).await)
                .await?;
        if !self.bots.is_empty() {
            self.check_git_gate(n).await?;
        }
        let [files, previous, variables, tokens] =
            Vec::from_iter(output.split("---\n")).try_into().unwrap();
        // The agent may ask a server that is cut off.
        let sides = self.away.iter().map(|away| &away.rights).chain([&self.rights]);
        let allowed = sides.flat_map(|rights| rights.secrets(n, true)).collect();
        let space = &mut self.spaces[n];
        let wrong =
            &(&secrets_in(variables) - &space.variables.0) | &(&secrets_in(tokens) - &allowed);
        ensure(wrong.is_empty(), || format!("#{n} gets the secrets {wrong:?}"))?;

        let [mut found, previous] =
            [files, previous].map(|text| Paths::from_iter(text.lines().map(str::to_owned)));
        ensure(previous.is_empty() || space.files.may_be_reset, || {
            format!("nobody has asked for the reset of #{n}")
        })?;
        let kept = &mem::take(&mut space.files.rebuilt) & &found;
        ensure(kept.is_empty(), || format!("the rebuild of #{n} has kept {kept:?}"))?;
        found.extend(previous);
        let is_mounted = |tree| tree == Tree::Home || found.contains("mounted");
        let mut missing = &space.files.present - &found;
        missing.retain(|path| is_mounted(Tree::of(path)));
        ensure(missing.is_empty(), || format!("#{n} has lost {missing:?}"))?;
        let lost =
            &space.files.lost.extract_if(.., |path| is_mounted(Tree::of(path))).collect::<Paths>()
                - &found;
        ensure(lost.is_empty() || space.has_told, || format!("#{n} has lost {lost:?} in silence"))?;
        space.files.lacks.retain(|tree| !is_mounted(*tree));
        Ok(())
    }

    /// Checks that the owner gets into a space, and that the files that it once had are archived.
    pub(super) async fn check_at_the_end(&self, n: Space) -> Result<(), String> {
        let (space, owner) = (&self.spaces[n], self.rights.owner(n).unwrap());
        let entered = self.shell(self.token(owner, 0).unwrap(), 0, n, "test -d ~/data/").await;
        entered.map_err(|why| {
            format!("the owner does not get the files of #{n}: {why}; {}", space.seen["cause"])
        })?;
        let mut missing = space.files.archived.clone();
        missing.retain(|path| !self.cluster.holds(path.trim_start_matches("data/")));
        let backups = self.look(0, &format!("/spaces/{}/backups", space.id)).await?;
        for backup in backups["backups"].as_array().unwrap() {
            if !missing.is_empty() {
                missing = &missing - &self.files_in(0, n, backup["id"].as_str().unwrap()).await;
            }
        }
        ensure(missing.is_empty(), || format!("no archive of #{n} has {missing:?}"))
    }
}
