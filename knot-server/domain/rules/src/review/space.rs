//! Asks a space for the work that it has not pushed, with the script `space.sh`. The answer is the output of a program that may be hostile.
//!
//! Each question is a command of its own, with its own limits, so that a failure hides no other answer. None starts the space.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use knot_api::review::ReviewChanges;
use knot_core::{id::Id, model::Space, replica::Doc};
use knot_facts::mask::Mask;
use knot_records::SpaceStatus;
use knot_server_state::{
    access::{self, Caller, Feature, Lookup},
    app::{
        App, ReachError,
        agent_stream::{self, RunError},
    },
};

use super::output::Output;

const SCRIPT: &str = concat!(include_str!("compare.sh"), include_str!("space.sh"));
const TIME_LIMIT: Duration = Duration::from_secs(20);

/// The way into a space.
pub(super) struct Asker<'a> {
    app: &'a App,
    space: Id<Space>,
    /// Why the caller may run nothing there, if so.
    admitted: Result<(), String>,
    /// The caller's way to the commits while the space does not run.
    remedy: &'static str,
    mask: &'a Mask,
    /// The part of each diff that the review shows.
    part: usize,
}

impl<'a> Asker<'a> {
    pub(super) async fn new(
        app: &'a App,
        caller: &Caller,
        space: &Doc<Space>,
        mask: &'a Mask,
        part: usize,
    ) -> Self {
        let remedy = match caller.user == space.owner() && has_checkout(app, space) {
            true => "`knot space fetch` gets its commits without a start",
            false => "`knot space fetch` gets only its pushed branches",
        };
        Self {
            app,
            space: space.id(),
            admitted: admit(app, caller, space).await,
            remedy,
            mask,
            part,
        }
    }

    /// Returns why the caller may run nothing in the space, if so.
    pub(super) fn refusal(&self) -> Option<&str> {
        self.admitted.as_ref().err().map(String::as_str)
    }

    /// Returns a reader for one diff of the review.
    pub(super) fn output(&self) -> Output<'a> {
        Output::new(self.mask, self.part)
    }

    /// Runs the script with these arguments.
    pub(super) async fn ask(&self, arguments: Vec<String>) -> ReviewChanges {
        let mut output = self.output();
        let ran = self.run(arguments, &mut output).await;
        output.finish(ran)
    }

    async fn run(&self, arguments: Vec<String>, output: &mut Output<'_>) -> Result<(), String> {
        self.admitted.clone()?;
        if self.app.replica.get(self.space).is_none() {
            return Err("the space is deleted; undelete it and start it".to_owned());
        }
        let mut words = Vec::from(["sh", "-c", SCRIPT, "sh"].map(str::to_owned));
        words.extend(arguments);
        let (reach, input) = (&*self.app.reach, stream::empty().boxed());
        let ran = agent_stream::run(reach, self.space, words, TIME_LIMIT, input, |data| {
            output.add(data).map_err(str::to_owned)
        });
        ran.await.map_err(|error| match error {
            RunError::Reach(ReachError::NotRunning) => {
                format!("the space is not running; {}", self.remedy)
            }
            RunError::Reach(error) => error.to_string(),
            RunError::Late => {
                "the space has not sent the diff in time: try again, or use `knot space fetch`"
                    .to_owned()
            }
            RunError::Exit(_, errors) => {
                format!("git has failed in the space: {errors}; use `knot space fetch`")
            }
            RunError::Other(why) => why,
        })
    }
}

/// Returns whether the home has the files of a space, and knows its checkout among them. After an undelete, a copy or a
/// restore, that takes a start.
fn has_checkout(app: &App, space: &Doc<Space>) -> bool {
    let status = app.replica.record::<SpaceStatus>(space.id(), space.placement.server);
    let workspace = status.and_then(|status| status.workspace);
    space.repository.is_some()
        && space.pending_fill().is_none()
        && workspace.is_some_and(|workspace| workspace.reported.folder.starts_with('/'))
}

async fn admit(app: &App, caller: &Caller, space: &Doc<Space>) -> Result<(), String> {
    Lookup::new(app).check_entry(caller, space).map_err(|problem| problem.detail)?;
    let allowed = access::check_feature(&app.replica, space, Feature::Exec).await;
    allowed.map_err(|disabled| disabled.to_string())
}
