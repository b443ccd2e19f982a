//! Takes the steps of a story: on the servers, and in the model if the servers accept them. Any user may try any
//! step. It is a violation if a server accepts one that the model forbids.

use reqwest::Method;
use serde_json::{Value, json};

use super::{
    cluster::{SERVERS, until},
    files::{Files, Tree},
    rights::{self, Role, Slot, USERS, User},
    stage::{Life, Space, Stage, Template},
    story::{Action, Step},
};

const MAX_SPACES: usize = 3;
const ROLES: [Role; 3] = [Role::Developer, Role::Auditor, Role::Helper];

/// A step whose choices are made.
#[derive(Clone, Copy)]
struct Deed {
    action: Action,
    space: rights::Space,
    user: User,
    other: usize,
    /// `None` for the admin.
    by: Option<User>,
    server: usize,
}

impl Deed {
    fn slot(self) -> Slot {
        let is_token = self.other % 2 == 1;
        match self.by {
            _ if self.action == Action::SetVariable => Slot::Variable,
            Some(user) => Slot::OfUser { user, is_token },
            None => Slot::DeployKey { is_token },
        }
    }

    /// Returns the secret that it adds, without a value.
    fn secret(self) -> Value {
        let holder = if self.by.is_some() { "own" } else { "team" };
        match self.other % 2 {
            0 => json!({"name": holder.to_uppercase(), "kind": "variable", "scope": ["*"]}),
            _ => {
                let scope = [format!("git.example/{holder}"), "template:box".to_owned()];
                json!({"name": format!("{holder}-token"), "kind": "token", "scope": scope})
            }
        }
    }

    fn role(self) -> Role {
        ROLES[self.other % ROLES.len()]
    }

    fn template(self) -> Template {
        Template::ALL[self.other % Template::ALL.len()]
    }

    /// Returns the user who gets the spaces of a deleted one.
    fn heir(self) -> User {
        (self.user + 1 + self.other % 2) % USERS.len()
    }
}

impl Stage {
    /// Takes a step and checks the properties. Returns whether the step had an effect.
    pub(super) async fn play(&mut self, step: Step) -> Result<bool, String> {
        if !Box::pin(self.take(step)).await? {
            return Ok(false);
        }
        self.settle().await?;
        self.check().await?;
        if self.renew_tokens().await {
            self.settle().await?;
        }
        Ok(true)
    }

    /// Ends all troubles. Each owner must then get all files.
    pub(super) async fn finish(&mut self) -> Result<(), String> {
        self.told.push("-- all troubles end".to_owned());
        self.cluster.servers.iter().for_each(|server| server.clock.set(0));
        self.play(Step::of(Action::Heal)).await?;
        self.take(Step::of(Action::ChangeTemplate)).await?;
        for user in 0..USERS.len() {
            for action in [Action::Enable, Action::SetRole, Action::Join] {
                self.take(Step { user, ..Step::of(action) }).await?;
            }
        }
        self.settle().await?;
        for _ in self.spaces_that_are(Life::Deleted) {
            self.must(Step::of(Action::Undelete)).await?;
        }
        for (n, space) in self.spaces_that_are(Life::Live).into_iter().enumerate() {
            let step = |action| Step { space: n, ..Step::of(action) };
            let has_restarted = Box::pin(self.play(step(Action::Restart))).await?;
            let lacks_files = !self.spaces[space].files.lacks.is_empty();
            if !has_restarted {
                // Only a lost volume justifies the refusal, which names these steps.
                self.must(step(if lacks_files { Action::Stop } else { Action::Restart })).await?;
            }
            if lacks_files && (!has_restarted || self.spaces[space].seen["observed"] == "failed") {
                self.must(step(Action::StartEmpty)).await?;
            }
            self.check_at_the_end(space).await?;
        }
        Ok(())
    }

    async fn must(&mut self, step: Step) -> Result<(), String> {
        let has_effect = Box::pin(self.play(step)).await?;
        has_effect.then_some(()).ok_or(format!("the owner cannot {:?}", step.action))
    }

    /// Takes a step. Returns whether it had an effect.
    pub(super) async fn take(&mut self, step: Step) -> Result<bool, String> {
        let Some(deed) = self.choose(step) else { return Ok(false) };
        self.count += 1;
        let has_effect = match deed.action {
            Action::Write => self.write(deed).await?,
            Action::LoseVolume => {
                self.lose(deed.space, [Tree::Volume, Tree::Home][deed.other % 2]).await?
            }
            Action::LoseDisk => Box::pin(self.lose_disk(deed.other)).await?,
            Action::StopServer => self.leave(deed.other, false),
            Action::Partition => self.leave(deed.other, true),
            Action::Heal => self.heal().await?,
            Action::SetClock => self.set_clock(deed.other),
            _ => self.request(deed).await?,
        };
        for (n, space) in
            self.spaces.iter_mut().enumerate().filter(|(_, one)| one.life == Life::Live)
        {
            space.files.may_have_backups |= self.template != Template::WithoutBackups;
            let sides = self.away.iter().map(|away| &away.rights).chain([&self.rights]);
            space.variables.1.extend(sides.flat_map(|rights| rights.secrets(n, false)));
        }
        Ok(has_effect)
    }

    /// Returns `None` if the step makes no sense now.
    fn choose(&self, step: Step) -> Option<Deed> {
        use Action::{
            Accept, AddSecret, BackUp, ChangeSecret, Create, Decline, DeleteSecret, DeleteUser,
            LoseVolume, RestoreAsNew, Undelete, Write,
        };
        let Step { action, user, other, .. } = step;
        let together = self.together();
        let apart =
            self.away.as_ref().filter(|away| away.is_running && step.apart && action.merges());
        let server = apart.map_or(together[step.through % together.len()], |away| away.server);
        let mut deed = Deed { action, space: 0, user, other, by: None, server };
        if action.is_about_a_space() {
            let spaces =
                self.spaces_that_are(if action == Undelete { Life::Deleted } else { Life::Live });
            deed.space = spaces[step.space.checked_rem(spaces.len())?];
            deed.by = step.by.or(Some(self.known_to(server).owner(deed.space)?));
        }
        if [Create, Action::CreateConfined, Accept, Decline, AddSecret, ChangeSecret, DeleteSecret]
            .contains(&action)
        {
            deed.by = Some(user);
        }
        let has_room = self.spaces_that_are(Life::Live).len() < MAX_SPACES;
        let makes_sense = match action {
            Create | RestoreAsNew => has_room,
            Action::CreateConfined => has_room && !self.images.is_empty(),
            // Otherwise the copy would have the files of the moment when its home learns of it.
            Action::Copy => {
                has_room
                    && self.is_away(self.spaces[deed.space].home()) == self.is_away(deed.server)
            }
            Write | BackUp | LoseVolume => !self.is_away(self.spaces[deed.space].home()),
            // The other side would continue to change the deleted account.
            DeleteUser => self.away.is_none(),
            // The server would stop a space that it cannot reach.
            Action::DeleteToken => self.away.is_none() && self.rights.is_confined(deed.space),
            Action::LoseDisk => !self.has_store && self.away.is_none() && self.images.is_empty(),
            Action::Rebuild | Action::ChangeImage => !self.images.is_empty(),
            _ => true,
        };
        makes_sense.then_some(deed)
    }

    fn token_of(&self, deed: Deed) -> String {
        deed.by.map_or(&self.admin, |user| self.token(user, deed.server).unwrap()).clone()
    }

    fn tell(&mut self, deed: Deed, what: &str) {
        let by = deed.by.map_or("admin", |user| USERS[user]);
        self.told.push(format!("{by} through {}: {:?} {what}", SERVERS[deed.server], deed.action));
    }

    fn check_right(&self, Deed { action, space, by, server, .. }: Deed) -> Result<(), String> {
        use Action::{
            Accept, AddSecret, BackUp, ChangeSecret, Create, Decline, DeleteSecret, Offer, Restart,
            RestoreAsNew, Share, Start, Stop, Unshare, WithdrawConsent, WithdrawOffer, Write,
        };
        let (rights, Some(user)) = (self.known_to(server), by) else { return Ok(()) };
        let may = match action {
            AddSecret | ChangeSecret | DeleteSecret | Action::DeleteToken => true,
            Create | Action::CreateConfined => rights.may_create(user),
            RestoreAsNew => rights.may_create(user) && rights.may_enter(user, space),
            Action::Copy => rights.may_create(user) && rights.owner(space) == Some(user),
            Write | Start | Stop | Restart | Action::Rebuild | BackUp => {
                rights.may_enter(user, space)
            }
            Share | Unshare | Offer | WithdrawOffer | WithdrawConsent | Action::TakeOver => {
                rights.may_share(user, space)
            }
            Accept | Decline => rights.may_accept(user, space) || rights.may_manage(user, space),
            _ => rights.may_manage(user, space),
        };
        may.then_some(()).ok_or(format!("{} may not {action:?}, but did", USERS[user]))
    }

    /// Returns the value of a secret that this step sets.
    fn mark(&self) -> String {
        format!("hush{:04}", self.count)
    }

    fn body(&self, deed: Deed) -> Value {
        let (name, server) = (format!("s{}", self.count), SERVERS[deed.other % SERVERS.len()]);
        match deed.action {
            Action::Create | Action::CreateConfined => {
                // A wrong clock is further ahead than that.
                let ttl = deed.other.is_multiple_of(2).then_some(86_400);
                json!({"name": name, "template": "box", "server": server, "start": true, "ttl": ttl})
            }
            Action::UseKeepers => json!({"enabled": true}),
            Action::Extend => json!({"seconds": 60}),
            Action::Rename | Action::RestoreAsNew => json!({"name": name}),
            Action::Copy => json!({"name": name, "start": deed.other.is_multiple_of(2)}),
            Action::Move => json!({"server": server}),
            Action::Recover => json!({"server": server, "force": true}),
            Action::Share | Action::Unshare | Action::Offer => json!({"user": USERS[deed.user]}),
            Action::AddSecret | Action::AddDeployKey => {
                let mut secret = deed.secret();
                secret["value"] = self.mark().into();
                secret
            }
            Action::ChangeSecret | Action::ChangeDeployKey => json!({"value": self.mark()}),
            Action::SetVariable => json!({"value": self.mark(), "secret": true}),
            Action::ChangeTemplate => deed.template().file(self.images.first()),
            Action::ChangeImage => self.template.file(self.images.last()),
            Action::SetRole => json!({"roles": [format!("{:?}", deed.role()).to_lowercase()]}),
            _ => json!({}),
        }
    }

    /// Sends the request of a step. Returns whether it was accepted.
    async fn request(&mut self, deed: Deed) -> Result<bool, String> {
        let (method, route) = deed.action.route().unwrap();
        let mut shown = route.replace("{user}", USERS[deed.user]);
        let secret = deed.secret();
        for (name, value) in [
            ("{id}", self.rights.bot(deed.space).map_or("", |bot| self.bot_ids[bot].as_str())),
            ("{secret}", secret["name"].as_str().unwrap()),
            ("{template}", "box"),
            ("{backup}", "latest"),
            ("{group}", "team"),
            ("{host}", "git.example"),
            ("{variable}", "shared"),
            ("{access}", "mount:%2Fsrv"),
        ] {
            shown = shown.replace(name, value);
        }
        if deed.action == Action::DeleteUser {
            shown += &format!("?spaces_to={}", USERS[deed.heir()]);
        }
        let path =
            shown.replace("{space}", self.spaces.get(deed.space).map_or("", |space| &space.id));
        let (mut token, method, mut body) =
            (self.token_of(deed), method.parse::<Method>().unwrap(), self.body(deed));
        if deed.action == Action::CreateConfined {
            let mut new = json!({"name": body["name"], "confined": {"templates": ["box"]}});
            if self.rights.has_git_token(deed.user) {
                new["confined"]["repositories"] = json!(["https://git.example/own/app"]);
            }
            let created =
                self.change(&token, deed.server, Method::POST, "/me/tokens", &new).await.json();
            let Some(bot) = created["secret"].as_str() else { return Ok(false) };
            bot.clone_into(&mut token);
            self.bots.push(token.clone());
            self.bot_ids.push(created["id"].as_str().unwrap().to_owned());
        }
        let mut response = self.change(&token, deed.server, method.clone(), &path, &body).await;
        if deed.action == Action::Recover
            && response.text.contains("empty")
            && self.spaces[deed.space].files.saved.is_empty()
        {
            body["volumes"] = "empty".into();
            response = self.change(&token, deed.server, method, &path, &body).await;
        }
        let body = if deed.action == Action::ChangeTemplate {
            format!("{:?}", deed.template())
        } else {
            body.to_string()
        };
        let what = format!("{} {body}", shown.replace("{space}", &format!("#{}", deed.space)));
        if !response.status.is_success() {
            self.tell(deed, &format!("{what}, which is refused: {}", response.json()["detail"]));
            let is_bug = response.status.as_u16() == 500;
            return if is_bug { Err(response.text) } else { Ok(false) };
        }
        self.tell(deed, &what);
        self.check_right(deed)?;
        self.change_rights(deed);
        if deed.action == Action::Recover {
            self.note_recovery(deed.server, deed.space, &response.json());
        }
        self.change_files(deed, &response.json()).await?;
        if deed.action == Action::DeleteUser {
            let path = format!("/users/{}/undelete", USERS[deed.user]);
            self.change(&token, deed.server, Method::POST, &path, &json!({})).await.ok();
        }
        Ok(true)
    }

    /// Ends the shares that a recovered space no longer shows. The model does not know which are newer than its backup.
    pub(super) fn note_recovery(&mut self, server: usize, space: rights::Space, shown: &Value) {
        for (user, name) in USERS.iter().enumerate() {
            if !shown["shares"].as_array().unwrap().contains(&json!(name)) {
                self.known_to_mut(server).set_guest(space, user, false);
            }
        }
    }

    fn change_rights(&mut self, deed: Deed) {
        let Deed { action, space, user, .. } = deed;
        let (step, mark, new) = (self.count, self.mark(), self.spaces.len());
        let (live, bots) = (self.spaces_that_are(Life::Live), self.bots.len());
        let rights = self.known_to_mut(deed.server);
        match action {
            Action::Create | Action::RestoreAsNew | Action::Copy => {
                rights.give(new, deed.by.unwrap(), step);
                rights.set_consent(new, action == Action::Create);
                if action != Action::Create {
                    rights.inherit(space, new);
                }
            }
            Action::CreateConfined => {
                rights.give(new, user, step);
                rights.confine(new, bots - 1, user);
            }
            Action::TakeOver => rights.take_over(space),
            Action::DeleteToken => rights.delete_token(space),
            Action::Undelete => rights.undelete(space, new),
            Action::Share | Action::Unshare => {
                rights.set_guest(space, user, action == Action::Share)
            }
            Action::Offer => rights.set_offer(space, user, true),
            Action::WithdrawOffer | Action::Decline => rights.set_offer(space, user, false),
            Action::Accept if rights.owner(space) != Some(user) => rights.give(space, user, step),
            Action::Consent | Action::WithdrawConsent => {
                rights.set_consent(space, action == Action::Consent)
            }
            Action::AddSecret
            | Action::ChangeSecret
            | Action::AddDeployKey
            | Action::ChangeDeployKey
            | Action::SetVariable => {
                rights.set_secret(deed.slot(), Some(mark));
            }
            Action::DeleteSecret | Action::DeleteDeployKey => rights.set_secret(deed.slot(), None),
            Action::Join | Action::Leave => rights.set_member(user, action == Action::Join),
            Action::SetRole => rights.set_role(user, deed.role()),
            Action::Reset => rights.reset(user, step),
            Action::Disable | Action::Enable => {
                rights.set_disabled(user, action == Action::Disable)
            }
            // The account is undeleted at once.
            Action::DeleteUser => {
                for space in live {
                    if rights.owner(space) == Some(user) {
                        rights.give(space, deed.heir(), step);
                    }
                }
                rights.end_credentials(user, step);
                rights.set_disabled(user, true);
            }
            _ => {}
        }
    }

    async fn change_files(&mut self, deed: Deed, response: &Value) -> Result<(), String> {
        match deed.action {
            Action::Create | Action::CreateConfined => {
                return self.add_space(deed, response, Files::default()).await;
            }
            Action::ChangeTemplate => self.template = deed.template(),
            Action::Accept => self.spaces[deed.space].files.may_be_given = true,
            Action::DeleteUser => {
                self.spaces.iter_mut().for_each(|space| space.files.may_be_given = true);
            }
            Action::ChangeImage => {
                self.images.reverse();
                self.spaces.iter_mut().for_each(|space| space.files.may_be_reset = true);
            }
            _ => {}
        }
        let has_backups = self.template != Template::WithoutBackups;
        let is_home_away =
            self.spaces.get(deed.space).is_some_and(|space| self.is_away(space.home()));
        let Some(space) = self.spaces.get_mut(deed.space) else { return Ok(()) };
        let (generation, state) =
            (space.seen["generation"].clone(), space.seen["observed"].clone());
        match deed.action {
            Action::Start | Action::StartEmpty => {
                if state != "running" && !is_home_away {
                    space.ended = generation;
                }
                if deed.action == Action::StartEmpty {
                    space.files.start_empty();
                }
            }
            Action::Restart => space.ended = generation,
            Action::Rebuild => {
                if state == "running" {
                    space.ended = generation;
                }
                space.files.rebuild();
            }
            Action::Restore | Action::Recover => space.files.restore(),
            Action::RestoreAsNew => {
                let files = space.files.restored_as_new();
                self.add_space(deed, response, files).await?;
            }
            Action::Copy => {
                let files = space.files.copied();
                self.add_space(deed, response, files).await?;
                self.wait_for_copy(deed).await?;
            }
            Action::Delete => {
                space.life = Life::Deleted;
                space.files.delete(has_backups && !is_home_away);
            }
            Action::Undelete => {
                space.life = Life::Ended;
                let files = space.files.undeleted();
                self.add_space(deed, response, files).await?;
            }
            Action::BackUp => self.back_up(deed).await?,
            _ => {}
        }
        let restarts = [Action::Restart, Action::Rebuild, Action::Restore, Action::Move]
            .contains(&deed.action);
        if restarts && state == "running" && !is_home_away {
            self.check_restart(deed.space).await?;
        }
        Ok(())
    }

    async fn add_space(
        &mut self,
        deed: Deed,
        response: &Value,
        files: Files,
    ) -> Result<(), String> {
        let id = response["id"].as_str().unwrap().to_owned();
        let mut seen = self.look(deed.server, &format!("/spaces/{id}")).await?;
        // It may have started already.
        seen["generation"].take();
        self.told.push(format!(
            "  #{} is on {} {}",
            self.spaces.len(),
            seen["home"],
            response["notes"]
        ));
        let (ended, has_told, variables) = Default::default();
        self.spaces.push(Space { id, life: Life::Live, files, seen, ended, has_told, variables });
        Ok(())
    }

    /// Waits until the newest space has the files of its original. Only a lost tree excuses a failure. The owner
    /// has been told then, and deletes the copy.
    async fn wait_for_copy(&mut self, deed: Deed) -> Result<(), String> {
        let path = format!("/spaces/{}", self.spaces.last().unwrap().id);
        let ended = until(async || {
            let copy = self.look(deed.server, &path).await?;
            let is_under_way = copy["copying"] == json!({"failure": null});
            (!is_under_way)
                .then(|| copy["copying"].clone())
                .ok_or(format!("the copy does not end: {copy}"))
        });
        let failure = ended.await?;
        if !failure.is_null() {
            if self.spaces[deed.space].files.lacks.is_empty() {
                return Err(format!("the copy of #{} fails: {failure}", deed.space));
            }
            self.change(&self.admin.clone(), deed.server, Method::DELETE, &path, &json!({}))
                .await
                .ok();
            self.spaces.last_mut().unwrap().life = Life::Ended;
        }
        Ok(())
    }

    /// Waits for a requested backup. Only a lost volume excuses its failure.
    async fn back_up(&mut self, deed: Deed) -> Result<(), String> {
        let path = format!("/spaces/{}/backups", self.spaces[deed.space].id);
        let ended = until(async || {
            let list = self.look(deed.server, &path).await?;
            (list["requested"] == false)
                .then(|| list.clone())
                .ok_or(format!("the backup does not end: {list}"))
        });
        let list = ended.await?;
        let files = &mut self.spaces[deed.space].files;
        match list["failure"].as_str() {
            _ if !files.lacks.is_empty() => {}
            Some(failure) => return Err(format!("the backup of #{} fails: {failure}", deed.space)),
            None => files.back_up(),
        }
        Ok(())
    }

    /// Plants a file in the home directory, and one in the volume.
    async fn write(&mut self, deed: Deed) -> Result<bool, String> {
        if self.spaces[deed.space].seen["observed"] != "running" {
            return Ok(false);
        }
        let script = format!(
            "cd; for f in home-{0} data/volume-{0}; do echo $f >$f && echo $f; done 2>&-; :",
            self.count
        );
        let Ok(written) = self.shell(&self.token_of(deed), deed.server, deed.space, &script).await
        else {
            return Ok(false);
        };
        self.tell(deed, &format!("{:?} in #{}", Vec::from_iter(written.lines()), deed.space));
        self.check_right(deed)?;
        self.spaces[deed.space].files.present.extend(written.lines().map(str::to_owned));
        Ok(true)
    }
}
