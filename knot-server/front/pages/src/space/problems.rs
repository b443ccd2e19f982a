//! The notices, problems and failures of a space as banners: each cause once, with the controls that mend it.
//!
//! The API joins all messages about a space into one text. The home's record has the kind of each part.

use std::collections::BTreeSet;

use knot_api::Observed;
use knot_core::{
    agent::workspace::digest,
    model::{Space, Tree},
    replica::Doc,
};
use knot_input::repository::{Address, Url};
use knot_records::{CauseKind, NoticeTopic, Remedy, SpaceNotice, SpaceStatus};
use knot_server_http::html::in_query;
use knot_server_rules::secrets::{TokenSlot, token_slot};
use knot_server_state::{
    access::{
        Caller,
        permissions::{self, SpaceAction},
    },
    app::App,
};

use crate::SpaceRow;

/// The facts that the banners depend on, in addition to the API's view.
#[derive(Default)]
pub(super) struct Circumstances {
    status: SpaceStatus,
    may_edit_template: bool,
    may_edit_parameters: bool,
    may_empty_volumes: bool,
    /// The trees of the unused volumes. They have banners of their own.
    unused: Vec<String>,
    /// Where a token for the repository goes. `None` unless the user can supply one, and correct the address.
    token: Option<TokenSlot>,
}

impl Circumstances {
    pub(super) fn new(app: &App, caller: &Caller, space: &Doc<Space>) -> Self {
        let may = |action| permissions::may(caller, space, action);
        let status = knot_facts::status::of(&app.replica, space.id(), space.placement.server);
        let template = app.replica.get(space.template);
        // A confined space gets only the secrets that its token lists.
        let is_own = space.owner() == caller.user && space.confined_to.is_none();
        let url = space.repository.as_ref().and_then(|one| Url::parse(&one.url).ok());
        let old = knot_facts::volumes::old_files(&app.replica, space).into_iter();
        Self {
            status: status.unwrap_or_default(),
            unused: old.map(|name| Tree::Volume(name).to_string()).collect(),
            may_edit_template: permissions::may_write_templates(caller),
            may_edit_parameters: may(SpaceAction::Parameters)
                && template.is_some_and(|template| !template.parameters.is_empty()),
            may_empty_volumes: may(SpaceAction::Volumes) && may(SpaceAction::Run),
            token: url.filter(|_| is_own).map(|url| token_slot(app, caller.user, &url)),
        }
    }
}

/// One cause, and what the user can do about it.
pub(super) struct Banner {
    /// The id of its element. It follows from the cause, so a refresh puts no other button under the pointer.
    pub(super) id: String,
    pub(super) tone: &'static str,
    pub(super) cause: String,
    /// Never empty.
    pub(super) controls: Vec<Control>,
    /// Set if this is the failure of the clone.
    pub(super) cloning: Option<Cloning>,
}

/// The additional parts of the banner about a failed clone.
pub(super) struct Cloning {
    /// The rest of the message, which the page folds away. It may be empty.
    pub(super) advice: String,
    /// `None` if only another user can mend the clone.
    pub(super) forms: Option<CloneForms>,
}

/// The forms for the token and the address of a repository.
pub(super) struct CloneForms {
    pub(super) url: Url,
    /// The branch, tag or commit; empty for the default branch.
    pub(super) reference: String,
    pub(super) token: TokenSlot,
}

impl CloneForms {
    /// Returns the repository and the ref to clone instead, if the address can be that of a page.
    pub(super) fn of_page(&self) -> Option<(Url, String)> {
        let page = Address::of_page(&self.url.to_string())?;
        let named = (!self.reference.is_empty()).then(|| self.reference.clone());
        Some((page.url, named.or(page.reference).unwrap_or_default()))
    }
}

/// A button or a link in a banner.
pub(super) enum Control {
    /// A request of `space-controls.js`, with its icon and its label.
    Verb(&'static str, &'static str, &'static str),
    /// The address of a page, with its icon and its label.
    Link(String, &'static str, &'static str),
    /// Restarts the service with this name.
    RestartService(String),
    /// Starts the space without the volumes that have disappeared, after a question.
    StartEmpty,
    /// Copies the details, for a user who must pass them on.
    AskAdmin,
    /// Copies the details, for an admin.
    CopyDetails,
}

impl SpaceRow {
    /// Returns the banner about the failure of a space that has failed.
    pub(super) fn failure(&self, known: Option<&Circumstances>) -> Banner {
        let nothing = Circumstances::default();
        let banners = Banners { space: self, known: known.unwrap_or(&nothing) };
        banners.failure()
    }

    /// Returns all other banners, those about the set-up first.
    pub(super) fn banners(&self, known: Option<&Circumstances>) -> Vec<Banner> {
        let nothing = Circumstances::default();
        let banners = Banners { space: self, known: known.unwrap_or(&nothing) };
        banners.others()
    }
}

/// Builds the banners of a space for one user.
struct Banners<'a> {
    space: &'a SpaceRow,
    known: &'a Circumstances,
}

impl Banners<'_> {
    fn failure(&self) -> Banner {
        let status = &self.known.status;
        let mut cause = self.space.cause.clone().unwrap_or_default();
        if self.space.home_reachable {
            // They have banners of their own.
            for notice in self.notices() {
                take(&mut cause, &notice.message);
            }
        }
        let remedy = Remedy::of_cause(status.cause_kind.unwrap_or(CauseKind::Unknown));
        let mut banner = self.banner("failed", &cause, remedy, "");
        "failure".clone_into(&mut banner.id);
        // Each failure can be retried, and passed on.
        let controls = &mut banner.controls;
        if !controls.iter().any(|one| matches!(one, Control::Verb(..))) {
            controls.splice(..0, self.run());
        }
        if !controls.iter().any(|one| matches!(one, Control::AskAdmin | Control::CopyDetails)) {
            controls.push(self.pass_on());
        }
        banner
    }

    fn others(&self) -> Vec<Banner> {
        let (space, status) = (self.space, &self.known.status);
        let mut all = self.of_setup();
        // The banner about an offline home stands for all news from there.
        if !space.home_reachable {
            return all;
        }
        let mut rest = space.notice().unwrap_or_default();
        if let Some((cause, kind)) = status.cause.as_ref().zip(status.cause_kind)
            && take(&mut rest, cause)
        {
            all.push(self.banner("warning", cause, Remedy::of_cause(kind), ""));
        }
        for notice in self.notices() {
            let (message, remedy) = (&notice.message, Remedy::of_notice(notice.topic));
            let is_news =
                take(&mut rest, message) || (space.has_failed() && space.shows_cause(message));
            let has_banner = notice.topic == NoticeTopic::VolumeHidden
                && self.known.unused.contains(&notice.subject);
            if is_news && !has_banner {
                all.push(self.banner("warning", message, remedy, &notice.subject));
            }
        }
        for problem in space.setup.iter().flat_map(|setup| &setup.problems) {
            take(&mut rest, problem);
        }
        if !rest.is_empty() {
            all.push(self.banner("warning", &rest, self.remedy_of_rest(), ""));
        }
        let mut seen = BTreeSet::new();
        all.retain(|banner| seen.insert(banner.id.clone()));
        all
    }

    /// Returns the notices of the record, without those that its cause repeats.
    fn notices(&self) -> Vec<&SpaceNotice> {
        let status = &self.known.status;
        let cause = status.cause.as_deref().unwrap_or_default();
        status.notices.iter().filter(|notice| !cause.contains(&notice.message)).collect()
    }

    /// Returns the banners about the set-up, unless the next start is about to replace them.
    fn of_setup(&self) -> Vec<Banner> {
        let space = self.space;
        let is_ending = space.observed == Observed::Stopping || !space.pending().is_empty();
        let Some(setup) = space.setup.as_ref().filter(|_| !is_ending) else { return Vec::new() };
        let mut problems = Vec::from_iter(&setup.problems);
        problems.retain(|problem| !(space.has_failed() && space.shows_cause(problem)));
        // An agent reports no kinds, but each message about a clone has its address.
        let of_clone = space.repository.as_ref().filter(|_| space.has_failed_clone()).map(|one| {
            problems.iter().position(|problem| problem.contains(&one.url)).unwrap_or_default()
        });
        let typed = self.known.status.workspace.as_deref().map(|one| one.home_problems.as_slice());
        let show = |(at, message): (usize, &String)| {
            if of_clone == Some(at) {
                return self.of_clone(message);
            }
            let found = typed.unwrap_or_default().iter().find(|one| one.message == *message);
            let (kind, subject) =
                found.map(|one| (one.kind, one.subject.as_str())).unwrap_or_default();
            self.banner("failed", message, Remedy::of_setup(kind), subject)
        };
        problems.into_iter().enumerate().map(show).collect()
    }

    fn of_clone(&self, message: &str) -> Banner {
        let (cause, advice) = message.split_once("; ").unwrap_or((message, ""));
        let forms = self.space.repository.as_ref().and_then(|repository| {
            Some(CloneForms {
                url: Url::parse(&repository.url).ok()?,
                reference: repository.reference.clone().unwrap_or_default(),
                token: self.known.token.clone()?,
            })
        });
        // The forms have their own button for that.
        let retry = (forms.is_none() && self.space.may.run).then_some(Control::Verb(
            "restart",
            "restart",
            "Try again",
        ));
        Banner {
            id: "failed-clone".to_owned(),
            tone: "failed",
            cause: cause.to_owned(),
            controls: retry.into_iter().chain([self.pass_on()]).collect(),
            cloning: Some(Cloning { advice: advice.to_owned(), forms }),
        }
    }

    /// Returns the remedy for the news that the record has no kind for, because this server or the agent has noticed it.
    fn remedy_of_rest(&self) -> Remedy {
        let (space, status) = (self.space, &self.known.status);
        let is_unhealthy = space.health.as_ref().is_some_and(|health| !health.healthy);
        let is_ailing = is_unhealthy || status.command_failure.is_some() || status.agent_missing;
        let is_busy = space.moving_to.is_some() || space.copying.is_some();
        if space.setback.is_some() {
            Remedy::Admin
        } else if !status.files.missing.is_empty() {
            Remedy::Files
        } else if is_ailing && !is_busy && space.is_running() {
            Remedy::Restart
        } else if is_busy || status.restart_reason.is_some() {
            Remedy::Logs
        } else {
            Remedy::Admin
        }
    }

    fn banner(&self, tone: &'static str, cause: &str, remedy: Remedy, subject: &str) -> Banner {
        let mut controls = Vec::from_iter(self.controls(remedy, subject).into_iter().flatten());
        // A user who may not mend it can still pass it on.
        if controls.is_empty() {
            controls.push(self.pass_on());
        }
        let id = format!("problem-{}", digest(cause.as_bytes()));
        Banner { id, tone, cause: cause.to_owned(), controls, cloning: None }
    }

    /// Returns the controls for a remedy. `None` stands for one that the user cannot use now.
    fn controls(&self, remedy: Remedy, subject: &str) -> Vec<Option<Control>> {
        let (space, known) = (self.space, self.known);
        let page = |address: String, icon, label| Some(Control::Link(address, icon, label));
        let tab = |path: &str, icon, label| {
            page(format!("/spaces/{}/{path}", in_query(&space.id)), icon, label)
        };
        let offered = |verb: &'static str, icon, label| {
            space.offers().contains(&verb).then_some(Control::Verb(verb, icon, label))
        };
        let logs = || tab("logs", "log", "Show logs");
        let backups = || tab("backups", "backup", "Show backups");
        let terminal =
            || tab("terminal", "terminal", "Open terminal").filter(|_| space.has_terminal());
        match remedy {
            Remedy::Restart => vec![self.run()],
            Remedy::Rebuild => {
                vec![self.run(), offered("rebuild", "update", "Rebuild"), Some(self.pass_on())]
            }
            Remedy::Stop => vec![
                space.may.run.then_some(Control::Verb("stop", "stop", "Stop")),
                Some(self.pass_on()),
            ],
            Remedy::Secrets => vec![
                page("/account/secrets".to_owned(), "lock", "Add a secret")
                    .filter(|_| known.token.is_some()),
                self.run(),
            ],
            Remedy::Service => vec![
                tab(&format!("services/{}/logs", in_query(subject)), "log", "Log"),
                match space.may.run && space.can_be_entered() {
                    true => Some(Control::RestartService(subject.to_owned())),
                    false => self.run(),
                },
            ],
            Remedy::Configuration => vec![
                self.run(),
                terminal().filter(|_| space.has_failed()),
                tab("settings#parameters", "settings", "Edit parameters")
                    .filter(|_| known.may_edit_parameters),
                page(
                    format!("/templates/{}/file", in_query(&space.template_id)),
                    "edit",
                    "Edit template",
                )
                .filter(|_| known.may_edit_template),
                Some(self.pass_on()),
            ],
            Remedy::Dependencies => vec![
                self.run(),
                tab("settings#more-settings", "settings", "Edit dependencies")
                    .filter(|_| space.may.edit),
            ],
            Remedy::Files => vec![
                self.run(),
                backups(),
                (known.may_empty_volumes && space.offers_start()).then_some(Control::StartEmpty),
            ],
            Remedy::Backups => vec![backups()],
            Remedy::Volumes => vec![page("/volumes".to_owned(), "volume", "Show volumes")],
            Remedy::Terminal => vec![terminal().or_else(|| offered("start", "start", "Start"))],
            Remedy::Move => vec![
                tab("settings#placing", "move", "Move the space…").filter(|_| space.may.relocate),
            ],
            Remedy::Logs => vec![logs()],
            Remedy::Admin => vec![Some(self.pass_on())],
        }
    }

    /// Returns the button that starts the space again, in whichever state it is.
    fn run(&self) -> Option<Control> {
        let space = self.space;
        let label = if space.has_failed() { "Try again" } else { "Start" };
        match space.offers_start() {
            true => Some(Control::Verb("start", "start", label)),
            false => space
                .offers()
                .contains(&"restart")
                .then_some(Control::Verb("restart", "restart", "Restart")),
        }
    }

    fn pass_on(&self) -> Control {
        if self.known.may_edit_template { Control::CopyDetails } else { Control::AskAdmin }
    }
}

/// Removes one message from a text that joins several. Returns whether the text had it.
fn take(text: &mut String, message: &str) -> bool {
    let Some((before, after)) = text.split_once(message).filter(|_| !message.is_empty()) else {
        return false;
    };
    let kept = [before.trim_end_matches([';', ':', ' ']), after.trim_start_matches([';', ' '])];
    let joined = Vec::from_iter(kept.into_iter().filter(|part| !part.is_empty())).join("; ");
    *text = joined;
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn taking_a_message_leaves_the_others_whole() {
        let mut text = "moving to b: one; two; three".to_owned();
        assert!(!take(&mut text, "") && !take(&mut text, "four"));
        assert!(take(&mut text, "two"));
        assert_eq!(text, "moving to b: one; three");
        assert!(take(&mut text, "three") && take(&mut text, "one"));
        assert_eq!(text, "moving to b");
    }
}
