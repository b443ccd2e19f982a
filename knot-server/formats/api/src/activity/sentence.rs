//! Describes entries of the activity log as sentences, such as "anna shared space web".

use std::{borrow::Cow, fmt};

use super::{ActivityEntry, ActivityObject, ActivityOutcome};
use crate::routes;

/// The phrases of actions without a route, if their names do not say it well. Servers and their
/// operators take these actions. [`routes::Action::phrase`] explains the form.
const WITHOUT_ROUTE: &[(&str, &str)] = &[
    ("change-log", "change entries {entries} of its activity log"),
    ("connect-server", "connect to a server at a new address"),
    ("create-sign-in-link", "create a sign-in link for {user}"),
    ("lose-log", "lose entries {entries} of its activity log"),
    ("prune-backups", "prune the backups"),
    ("revert-data", "revert the cluster to an earlier time"),
];
/// Actions of servers whose log has a fault. The first object is the server.
const FAULTS: &[&str] = &["change-log", "lose-log"];

/// A part of a sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SentencePart<'a> {
    /// Words, with the spaces next to them.
    Words(Cow<'a, str>),
    /// The name of a user, space or other object.
    Object(&'a ActivityObject),
}

impl fmt::Display for SentencePart<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Words(words) => words,
            Self::Object(object) => object.label(),
        })
    }
}

impl ActivityObject {
    /// Returns the name, or the id if the name is unknown.
    pub fn label(&self) -> &str {
        if self.name.is_empty() { &self.id } else { &self.name }
    }
}

impl ActivityEntry {
    /// Returns a sentence that says who did what, or tried to. It names neither the time nor the
    /// server that received the request.
    pub fn sentence(&self) -> Vec<SentencePart<'_>> {
        let faulty = self.objects.first().filter(|_| FAULTS.contains(&&*self.action));
        let subject = match self.user.as_ref().or(faulty) {
            Some(object) => SentencePart::Object(object),
            None if self.credential == "operator" => SentencePart::Words("An operator".into()),
            None => SentencePart::Words("An unknown user".into()),
        };
        let phrase = self.phrase();
        let predicate = match self.outcome {
            ActivityOutcome::Refused => format!(" was refused: {phrase}"),
            ActivityOutcome::Unclear if faulty.is_none() => format!(" tried to {phrase}"),
            ActivityOutcome::Done | ActivityOutcome::Unclear => format!(" {}", past(&phrase)),
        };
        let mut parts = vec![subject];
        self.fill(&predicate, &mut parts);
        if let Some(token) = self.objects.iter().find(|object| object.kind == "confined-token") {
            parts.push(SentencePart::Words(
                format!(", with the confined token {}", token.label()).into(),
            ));
        } else if self.credential == "confined-token" {
            parts.push(SentencePart::Words(", with a confined token".into()));
        }
        parts
    }

    /// Returns what the action does, as in [`routes::Action::phrase`].
    fn phrase(&self) -> Cow<'static, str> {
        let action = &*self.action;
        if let Some(known) = routes::action(action) {
            let by_ssh =
                Some(known) == routes::SIGN_IN.route.action && self.credential.starts_with("ssh-");
            return Cow::Borrowed(match self.object("space") {
                Some(_) if by_ssh => "enter space {space} of {owner} by SSH",
                None if by_ssh => "sign in by SSH",
                _ => known.phrase,
            });
        }
        if let Some((_, phrase)) = WITHOUT_ROUTE.iter().find(|(of, _)| *of == action) {
            return Cow::Borrowed(*phrase);
        }
        // Pages and lists have no name, but a route such as `GET /users/{user}`.
        if let Some((_, path)) = action.split_once(' ') {
            return format!("open {path}").into();
        }
        let (words, kind) = (action.replace('-', " "), action.rsplit('-').next());
        match kind {
            Some("space") => format!("{words} {{space}} of {{owner}}").into(),
            kind => format!("{words} {{{}}}", kind.unwrap_or_default()).into(),
        }
    }

    /// Replaces the placeholders of a phrase by objects, and leaves out those that are unknown.
    fn fill<'a>(&'a self, mut phrase: &str, parts: &mut Vec<SentencePart<'a>>) {
        let words = |words: &str| SentencePart::Words(words.to_owned().into());
        while let Some((before, rest)) = phrase.split_once('{')
            && let Some((kind, after)) = rest.split_once('}')
        {
            match self.object(kind) {
                Some(object) => parts.extend([words(before), SentencePart::Object(object)]),
                None => {
                    let before = before.trim_end();
                    parts.push(words(before.strip_suffix(" of").unwrap_or(before)));
                }
            }
            phrase = after;
        }
        parts.push(words(phrase));
        parts.retain(|part| *part != SentencePart::Words("".into()));
    }

    fn object(&self, kind: &str) -> Option<&ActivityObject> {
        let mut objects = self.objects.iter();
        if kind == "owner" {
            let is_sender = |id: &str| self.user.as_ref().is_some_and(|user| user.id == id);
            return objects.rfind(|object| object.kind == "user" && !is_sender(&object.id));
        }
        // Commands on a server name objects without their kind.
        objects.find(|object| object.kind == kind || object.kind.is_empty())
    }
}

/// Puts a phrase, which begins with a verb, into the past tense.
fn past(phrase: &str) -> String {
    let (verb, rest) = phrase.split_at(phrase.find(' ').unwrap_or(phrase.len()));
    let verb = match verb {
        "reset" | "set" => verb.to_owned(),
        "apply" => "applied".to_owned(),
        "choose" => "chose".to_owned(),
        "deny" => "denied".to_owned(),
        "give" => "gave".to_owned(),
        "lose" => "lost".to_owned(),
        "copy" => "copied".to_owned(),
        "rebuild" => "rebuilt".to_owned(),
        "run" => "ran".to_owned(),
        "stop" => "stopped".to_owned(),
        "take" => "took".to_owned(),
        "withdraw" => "withdrew".to_owned(),
        verb if verb.ends_with('e') => format!("{verb}d"),
        verb => format!("{verb}ed"),
    };
    verb + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(kind: &str, name: &str) -> ActivityObject {
        let [kind, id, name] = [kind, name, name].map(str::to_owned);
        ActivityObject { kind, id, name, ..ActivityObject::default() }
    }

    /// Returns an entry of the user bert.
    fn entry(action: &str, objects: &[(&str, &str)]) -> ActivityEntry {
        ActivityEntry {
            action: action.to_owned(),
            user: Some(object("user", "bert")),
            objects: objects.iter().map(|(kind, name)| object(kind, name)).collect(),
            ..ActivityEntry::default()
        }
    }

    fn text(entry: &ActivityEntry) -> String {
        entry.sentence().iter().map(SentencePart::to_string).collect()
    }

    #[test]
    fn sentences_name_the_objects_of_an_action() {
        let (web, anna, bert) = (("space", "web"), ("user", "anna"), ("user", "bert"));
        for (action, objects, expected) in [
            ("create-space", &[web][..], "bert created space web"),
            ("stop-space", &[web, anna], "bert stopped space web of anna"),
            ("apply-template", &[("template", "rust")], "bert applied template rust"),
            ("add-member", &[("group", "lab"), anna], "bert added anna to group lab"),
            ("share-port", &[web, ("port", "80")], "bert shared port 80 of space web"),
            ("remove-key", &[bert], "bert removed an SSH key"),
            ("remove-key", &[anna], "bert removed an SSH key of anna"),
            ("delete-user", &[anna], "bert deleted user anna"),
            ("create-group", &[], "bert created group"),
            ("sign-in", &[bert], "bert signed in"),
            ("GET /spaces/{space}/terminal", &[web], "bert opened /spaces/web/terminal"),
        ] {
            assert_eq!(text(&entry(action, objects)), expected);
        }
    }

    #[test]
    fn sentences_say_how_a_user_entered_a_space() {
        let credential = "ssh-key".to_owned();
        let entered = entry("sign-in", &[("space", "web"), ("user", "anna")]);
        let entered = ActivityEntry { credential: credential.clone(), ..entered };
        assert_eq!(text(&entered), "bert entered space web of anna by SSH");
        let signed_in = ActivityEntry { credential, ..entry("sign-in", &[]) };
        assert_eq!(text(&signed_in), "bert signed in by SSH");
    }

    #[test]
    fn sentences_claim_nothing_that_was_refused_or_is_unclear() {
        let web = entry("delete-space", &[("space", "web"), ("user", "anna")]);
        let refused = ActivityEntry { outcome: ActivityOutcome::Refused, ..web.clone() };
        assert_eq!(text(&refused), "bert was refused: delete space web of anna");
        let unclear = ActivityEntry { outcome: ActivityOutcome::Unclear, ..web };
        assert_eq!(text(&unclear), "bert tried to delete space web of anna");
    }

    #[test]
    fn sentences_without_a_user_have_a_subject() {
        let server = object("", "alpha");
        let removed = ActivityEntry {
            user: None,
            credential: "operator".to_owned(),
            objects: vec![server],
            ..entry("remove-server", &[])
        };
        assert_eq!(text(&removed), "An operator removed server alpha");
        let outcome = ActivityOutcome::Refused;
        let failed = ActivityEntry { user: None, outcome, ..entry("sign-in", &[]) };
        assert_eq!(text(&failed), "An unknown user was refused: sign in");
        let lost = entry("lose-log", &[("server", "alpha"), ("entries", "1f-13 to 20")]);
        let lost = ActivityEntry { user: None, outcome: ActivityOutcome::Unclear, ..lost };
        assert_eq!(text(&lost), "alpha lost entries 1f-13 to 20 of its activity log");
    }
}
