//! The editor of `knot-server dev --repo`. Nothing is downloaded without the user's consent.

use std::io::{self, IsTerminal as _};

use knot_api::{Editor, KnownEditor};
use knot_cli::eprint;
use tokio::sync::oneshot;

use super::{RepositoryOptions, knot::Knot};

/// What to do about the editor.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Plan<'a> {
    /// The cluster has one.
    Keep,
    /// Add it from a file or an address.
    Add(&'a str),
    /// Go without it, for this reason.
    Omit(&'static str),
}

impl<'a> Plan<'a> {
    /// Decides, and calls `ask` only if the options leave it open.
    pub(super) async fn choose(
        editor: &'a Editor,
        options: &'a RepositoryOptions,
        ask: impl AsyncFnOnce(&KnownEditor) -> bool,
    ) -> Self {
        if !editor.releases.is_empty() {
            return Self::Keep;
        } else if let Some(source) = &options.editor {
            return Self::Add(source);
        }
        let Some(known) = &editor.known else {
            return Self::Omit("knot knows no release for this architecture");
        };
        if options.yes || ask(known).await {
            Self::Add(&known.url)
        } else {
            Self::Omit("its download needs your consent, or --yes")
        }
    }

    /// Returns why the cluster has no editor afterwards, if it has none.
    pub(super) async fn carry_out(self, knot: &Knot<'_>) -> Result<(), String> {
        match self {
            Self::Keep => Ok(()),
            Self::Add(source) => knot.show(&["editor", "add", "--", source]).await,
            Self::Omit(why) => Err(why.to_owned()),
        }
    }
}

/// Asks whether to download a release. Without a terminal, the answer is no.
pub(super) async fn ask(known: &KnownEditor) -> bool {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return false;
    }
    eprint!(
        "VS Code in the browser needs code-server {}:\n  {}\nDownload it? [Y/n] ",
        known.version, known.url
    );
    let (send, answer) = oneshot::channel();
    // A separate thread, because a blocked read on the runtime would delay its shutdown.
    std::thread::spawn(move || {
        send.send(io::stdin().lines().next()).ok();
    });
    matches!(answer.await, Ok(Some(Ok(line))) if is_yes(&line))
}

fn is_yes(line: &str) -> bool {
    line.trim().is_empty() || knot_input::keyword::boolean(line) == Ok(true)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use knot_api::EditorRelease;

    use super::*;

    #[tokio::test]
    async fn only_an_answer_or_an_option_adds_the_editor() {
        let empty = Editor { known: KnownEditor::of("x86_64"), ..Editor::default() };
        let (mut complete, unknown) = (empty.clone(), Editor::default());
        complete.releases.push(EditorRelease::default());
        let url = empty.known.as_ref().unwrap().url.as_str();
        let plain = RepositoryOptions::default();
        let yes = RepositoryOptions { yes: true, ..plain.clone() };
        let file = RepositoryOptions { editor: Some("a.tar.gz".to_owned()), ..plain.clone() };
        for (editor, options, answer, source) in [
            (&empty, &plain, Some(true), Some(url)),
            (&empty, &plain, Some(false), None),
            (&empty, &yes, None, Some(url)),
            (&empty, &file, None, Some("a.tar.gz")),
            (&unknown, &file, None, Some("a.tar.gz")),
            (&unknown, &yes, None, None),
            (&complete, &yes, None, None),
            (&complete, &plain, None, None),
        ] {
            let was_asked = Cell::new(false);
            let ask = async |_: &KnownEditor| {
                was_asked.set(true);
                answer == Some(true)
            };
            let plan = Plan::choose(editor, options, ask).await;
            assert_eq!(was_asked.get(), answer.is_some(), "{options:?}");
            match source {
                Some(source) => assert_eq!(plan, Plan::Add(source)),
                None if editor.releases.is_empty() => assert!(matches!(plan, Plan::Omit(_))),
                None => assert_eq!(plan, Plan::Keep),
            }
        }
        assert_eq!(["", "y", "n", "what?"].map(is_yes), [true, true, false, false]);
    }
}
