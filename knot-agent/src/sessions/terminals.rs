//! Terminals, which outlive the streams of their viewers.
//!
//! A terminal lives until its command exits or is hung up. Its last output and exit status stay
//! available for a while, for viewers that were disconnected.

mod log;
mod screen;
mod state;
mod terminal;
mod viewer;

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use knot_protocol::agent::{
    Answer, Attach, Command, MAX_TERMINAL_NAME, MAX_TERMINALS, NewTerminal, Refusal,
    TerminalCreator, TerminalInfo,
};
use parking_lot::{Mutex, MutexGuard};
use uuid::Uuid;

use self::terminal::Terminal;
use super::{Disconnected, Refused, Shared, answer, finish, refuse};
use crate::{process, stream::Sender};

/// How many ended terminals are retained for disconnected viewers, and for how long.
const MAX_ENDED: usize = 16;
const ENDED_RETENTION: Duration = Duration::from_secs(10 * 60);
/// Maximum length of a command in a list, in characters.
const MAX_COMMAND_LEN: usize = 120;
/// Name of a terminal that runs the login shell.
const SHELL: &str = "shell";

/// All terminals of this agent.
#[derive(Debug, Default)]
pub(super) struct Terminals(Mutex<HashMap<Uuid, Arc<Terminal>>>);

impl Terminals {
    fn all(&self) -> MutexGuard<'_, HashMap<Uuid, Arc<Terminal>>> {
        let mut all = self.0.lock();
        let now = Instant::now();
        let mut ended: Vec<(Instant, Uuid)> =
            all.iter().filter_map(|(id, terminal)| Some((terminal.ended()?, *id))).collect();
        ended.sort();
        let excess = ended.len().saturating_sub(MAX_ENDED);
        let old = |(index, (ended, _)): &(usize, (Instant, Uuid))| {
            *index < excess || now.duration_since(*ended) > ENDED_RETENTION
        };
        for (_, (_, id)) in ended.into_iter().enumerate().filter(old) {
            all.remove(&id);
        }
        all
    }

    fn running(&self, id: Uuid) -> Result<Arc<Terminal>, Refused> {
        let found = self.all().get(&id).filter(|terminal| terminal.ended().is_none()).cloned();
        found.ok_or_else(not_found)
    }

    fn list(&self) -> Vec<TerminalInfo> {
        let all = self.all();
        let running = all.values().filter(|terminal| terminal.ended().is_none());
        let mut list: Vec<TerminalInfo> = running.map(|terminal| terminal.info()).collect();
        list.sort_by_key(|terminal| (terminal.since, terminal.id));
        list
    }

    fn rename(&self, id: Uuid, name: &str) -> Result<(), Refused> {
        let terminal = self.running(id)?;
        let name = clean(name, MAX_TERMINAL_NAME);
        let failed = |why: &str| Refused { refusal: Refusal::Failed, why: why.to_owned() };
        if name.is_empty() {
            return Err(failed(
                "the new name is empty: a terminal needs at least one visible character",
            ));
        }
        if self.list().iter().any(|other| other.name == name && other.id != id) {
            return Err(failed("another terminal in this space already has this name"));
        }
        terminal.rename(name);
        Ok(())
    }
}

impl Shared {
    /// Sends the list of running terminals.
    pub(super) async fn list_terminals(&self, mut send: Sender) -> Result<(), Disconnected> {
        answer(&mut send, &Answer::Ready).await?;
        finish(send, &self.terminals.list()).await
    }

    /// Renames a terminal.
    pub(super) async fn rename_terminal(
        &self,
        id: Uuid,
        name: &str,
        send: Sender,
    ) -> Result<(), Disconnected> {
        match self.terminals.rename(id, name) {
            Ok(()) => finish(send, &Answer::Ready).await,
            Err(refused) => refuse(send, refused).await,
        }
    }

    /// Hangs up a terminal.
    pub(super) async fn end_terminal(&self, id: Uuid, send: Sender) -> Result<(), Disconnected> {
        match self.terminals.running(id) {
            Ok(terminal) => {
                terminal.hang_up();
                finish(send, &Answer::Ready).await
            }
            Err(refused) => refuse(send, refused).await,
        }
    }

    /// Returns the requested terminal. Creates it if it does not exist and the request says how.
    fn find_or_create(&self, attach: &Attach) -> Result<Arc<Terminal>, Refused> {
        let mut all = self.terminals.all();
        if let Some(terminal) = all.get(&attach.terminal) {
            return Ok(Arc::clone(terminal));
        }
        let NewTerminal { run: spec, name, creator } =
            attach.create.clone().ok_or_else(not_found)?;
        if self.stopping.is_cancelled() {
            let why = "the space is stopping".to_owned();
            return Err(Refused { refusal: Refusal::Failed, why });
        }
        let running = || all.values().filter(|terminal| terminal.ended().is_none());
        if running().count() >= MAX_TERMINALS {
            tracing::warn!(limit = MAX_TERMINALS, "terminal refused");
            let why = format!("{MAX_TERMINALS} terminals are open in this space: end some");
            return Err(Refused { refusal: Refusal::TooMany, why });
        }
        let command = describe(&spec.command);
        let base = match clean(&name, MAX_TERMINAL_NAME - 4) {
            name if name.is_empty() => default_name(&spec.command),
            name => name,
        };
        let taken = |name: &str| running().any(|terminal| terminal.info().name == name);
        let names = (2..).map(|n| format!("{base}-{n}"));
        let mut names = std::iter::once(base.clone()).chain(names);
        let name = names.find(|name| !taken(name)).unwrap_or(base);
        let size = screen::bounded(attach.size);
        let mut spec = knot_protocol::agent::CommandSpec { terminal: Some(size), ..spec };
        if creator == TerminalCreator::ConfinedToken {
            spec.job.get_or_insert_default().confined = true;
        }
        let process = process::start_after(
            self.notice(true).as_deref(),
            &spec,
            &self.context,
            &self.children,
        )
        .map_err(|error| Refused { refusal: Refusal::Failed, why: error.to_string() })?;
        self.attach_terminal(&process.control);
        let (terminal, task) =
            Terminal::new(attach.terminal, name, creator, command, size, process);
        let terminal = Arc::new(terminal);
        tracing::debug!(terminal = %attach.terminal, "terminal created");
        let (running, activity) = (Arc::clone(&terminal), self.activity.clone());
        let (stopping, closing) = (self.stopping.clone(), self.closing_terminals.clone());
        let shell = self.shell();
        self.tasks
            .spawn(async move { running.run(task, &shell, &activity, &stopping, &closing).await });
        all.insert(attach.terminal, Arc::clone(&terminal));
        Ok(terminal)
    }
}

fn not_found() -> Refused {
    let why = "no such terminal in this space: it has ended, or the space was restarted";
    Refused { refusal: Refusal::NotFound, why: why.to_owned() }
}

fn clean(text: &str, max: usize) -> String {
    let printable = text.chars().filter(|character| !character.is_control());
    printable.collect::<String>().trim().chars().take(max).collect()
}

/// Returns a short description of a command.
fn describe(command: &Command) -> String {
    let text = match command {
        Command::Login => SHELL.to_owned(),
        Command::Line(line) => line.clone(),
        Command::Program(words) => words.join(" "),
    };
    clean(&text, MAX_COMMAND_LEN)
}

/// Returns the default name of a command's terminal.
fn default_name(command: &Command) -> String {
    let text = describe(command);
    let first = text.split_whitespace().next().unwrap_or(SHELL);
    clean(first.rsplit('/').next().unwrap_or(SHELL), MAX_TERMINAL_NAME - 4)
}
