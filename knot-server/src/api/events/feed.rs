//! The items that event streams and lists show, computed once for all of them.
//!
//! Spaces, templates and servers look the same to every user. So a server keeps one [`Board`] with
//! all of them, and each stream selects what its caller may see. After a change, only the items
//! that show something of the changed documents are rebuilt; [`Causes`] finds these spaces.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet, VecDeque},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
};

use knot_core::{
    id::{ChangeHash, Id, ServerId},
    model::{Group, Server, Space, Template, User},
    replica::{Changed, Doc, Watch},
    schema::Entity as _,
};
use serde::Serialize;
use tokio::sync::{Mutex, watch};
use uuid::Uuid;

use super::causes::Causes;
use crate::{
    access::{
        Caller, Lookup,
        lookup::{server_names, template_names, user_name},
        may_see, permissions,
    },
    api::{servers, spaces::views::SpaceViews, templates},
    app::{App, cluster},
};

/// Maximum number of changes that a board remembers. A stream that has missed more compares all
/// items, which costs little, since nothing is rebuilt for it.
const MAX_CHANGES: usize = 4_096;

/// An item that events are about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Space(Uuid),
    Template(Uuid),
    Server(Uuid),
}

/// The board of a server, which its first reader creates. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Feed(Arc<Mutex<Option<Board>>>);

impl Feed {
    /// Brings the board up to date with the replica, and reads it.
    pub(super) async fn read<T>(&self, app: &App, read: impl FnOnce(&Board) -> T) -> T {
        let mut board = self.0.lock().await;
        let board = board.get_or_insert_with(|| Board::new(app));
        board.catch_up(app);
        read(board)
    }

    /// Returns the spaces that the caller may see, each with its view.
    pub(crate) async fn spaces(
        &self,
        app: &App,
        caller: &Caller,
    ) -> Vec<(Doc<Space>, Arc<knot_api::Space>)> {
        let visible = |item: &Item| match &item.source {
            Source::Space(space, view) if may_see(caller, space) => {
                Some((space.clone(), Arc::clone(view)))
            }
            _ => None,
        };
        self.read(app, |board| board.items.values().filter_map(visible).collect()).await
    }
}

/// All items, as events show them.
pub(super) struct Board {
    watch: Watch,
    reachability: watch::Receiver<u64>,
    validated: watch::Receiver<u64>,
    items: BTreeMap<Subject, Item>,
    /// The names of users, to notice when one changes. Most edits of a user do not.
    users: BTreeMap<Id<User>, String>,
    /// The last changes, newest last.
    changes: VecDeque<Subject>,
    /// The number of all changes so far.
    version: u64,
}

/// An item, as events show it.
pub(super) struct Item {
    source: Source,
    /// The display name.
    name: String,
    /// The item as JSON.
    pub(super) text: String,
    /// A hash of the text.
    pub(super) hash: u64,
}

/// The document that an item shows, as it was read for the text. It decides who may see the text.
enum Source {
    Space(Doc<Space>, Arc<knot_api::Space>),
    Template(Doc<Template>),
    Server,
}

impl Item {
    fn new(source: Source, name: &str, view: &impl Serialize) -> Option<Self> {
        let text = serde_json::to_string(view).ok()?;
        let mut hasher = DefaultHasher::new();
        text.hash(&mut hasher);
        Some(Self { source, name: name.to_owned(), text, hash: hasher.finish() })
    }

    fn is_visible_to(&self, caller: &Caller) -> bool {
        match &self.source {
            Source::Space(space, _) => may_see(caller, space),
            Source::Template(template) => permissions::may_use_template(caller, template),
            Source::Server => true,
        }
    }

    fn heads(&self) -> &[ChangeHash] {
        match &self.source {
            Source::Space(space, _) => space.heads(),
            Source::Template(template) => template.heads(),
            Source::Server => &[],
        }
    }
}

impl Board {
    fn new(app: &App) -> Self {
        let kinds = [Group::KIND, Server::KIND, Space::KIND, Template::KIND, User::KIND];
        let mut board = Self {
            watch: app.replica.watch(&kinds),
            reachability: app.cluster.changes(),
            validated: app.validations.validated(),
            items: BTreeMap::new(),
            users: BTreeMap::new(),
            changes: VecDeque::new(),
            version: 0,
        };
        let all = board.everything(app);
        board.rebuild(app, &Lookup::new(app), all);
        board
    }

    /// Returns an item, if it exists and the caller may see it.
    pub(super) fn get(&self, subject: Subject, caller: &Caller) -> Option<&Item> {
        self.items.get(&subject).filter(|item| item.is_visible_to(caller))
    }

    /// Returns all subjects.
    pub(super) fn subjects(&self) -> impl Iterator<Item = Subject> {
        self.items.keys().copied()
    }

    /// Returns a number that rises with each change.
    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// Returns what has changed since an earlier version, or `None` if the board no longer knows.
    pub(super) fn changed_since(&self, version: u64) -> Option<BTreeSet<Subject>> {
        let missed = usize::try_from(self.version.saturating_sub(version)).ok()?;
        let known = missed <= self.changes.len();
        known.then(|| self.changes.iter().rev().take(missed).copied().collect())
    }

    fn catch_up(&mut self, app: &App) {
        let mut changed = BTreeSet::new();
        while let Some(change) = self.watch.try_next() {
            changed.insert(change);
        }
        // These only count changes, and do not say which servers or templates they concern.
        let mut everything = false;
        for counter in [&mut self.reachability, &mut self.validated] {
            if counter.has_changed().unwrap_or(false) {
                counter.mark_unchanged();
                everything = true;
            }
        }
        if !everything && changed.is_empty() {
            return;
        }
        let lookup = Lookup::new(app);
        // Many items show the name of a server, and servers are rarely edited.
        let is_server =
            |change: &Changed| matches!(change, Changed::Document(doc) if doc.kind == Server::KIND);
        let stale = match everything || changed.iter().any(is_server) {
            true => self.everything(app),
            false => self.affected(app, &lookup, &changed),
        };
        self.rebuild(app, &lookup, stale);
    }

    fn everything(&mut self, app: &App) -> BTreeSet<Subject> {
        let users = app.replica.list::<User>();
        self.users = users.iter().map(|user| (user.id(), user.name.clone())).collect();
        let spaces = app.replica.list::<Space>().into_iter().chain(app.replica.all_deleted());
        let templates = app.replica.list::<Template>().into_iter();
        let servers = app.replica.list::<Server>().into_iter();
        let spaces = spaces.map(|space| Subject::Space(space.id().uuid()));
        let templates = templates.map(|template| Subject::Template(template.id().uuid()));
        let servers = servers.map(|server| Subject::Server(server.id().uuid()));
        self.subjects().chain(spaces).chain(templates).chain(servers).collect()
    }

    /// Returns the items that show something of what has changed.
    fn affected(
        &mut self,
        app: &App,
        lookup: &Lookup<'_>,
        changed: &BTreeSet<Changed>,
    ) -> BTreeSet<Subject> {
        let mut stale = BTreeSet::new();
        let mut causes = Causes::default();
        // Users whose spaces may have other display names than before.
        let mut owners = BTreeSet::new();
        let mut all_templates = false;
        for change in changed {
            let (Changed::Document(doc) | Changed::Record(doc)) = *change;
            let is_document = matches!(change, Changed::Document(_));
            match doc.kind {
                kind if kind == Space::KIND => {
                    stale.insert(Subject::Space(doc.uuid));
                    let renamed =
                        if is_document { self.renamed(app, doc.uuid) } else { Vec::new() };
                    if !renamed.is_empty() {
                        causes.spaces.insert(Id::from_uuid(doc.uuid));
                    }
                    owners.extend(renamed);
                }
                kind if kind == Server::KIND => {
                    stale.insert(Subject::Server(doc.uuid));
                    // Spaces also show problems that their home reports about itself.
                    causes.homes.insert(ServerId(doc.uuid));
                }
                kind if kind == User::KIND && is_document => {
                    let id = Id::from_uuid(doc.uuid);
                    let name = user_name(app, id);
                    if self.users.insert(id, name.clone()) != Some(name) {
                        causes.users.insert(id);
                        all_templates = true;
                    }
                }
                kind if kind == Template::KIND && is_document => {
                    stale.insert(Subject::Template(doc.uuid));
                    causes.templates.insert(Id::from_uuid(doc.uuid));
                    all_templates = true;
                }
                kind if kind == Group::KIND && is_document => all_templates = true,
                _ => {}
            }
        }
        if all_templates {
            let names = template_names(app).1;
            for (subject, item) in &self.items {
                let Subject::Template(id) = *subject else { continue };
                stale.insert(*subject);
                if names.of(id) != Some(item.name.as_str()) {
                    causes.templates.insert(Id::from_uuid(id));
                }
            }
        }
        for (space, item) in self.spaces().filter(|(space, _)| owners.contains(&space.owner())) {
            if lookup.space_name(space) != item.name {
                stale.insert(Subject::Space(space.id().uuid()));
                causes.spaces.insert(space.id());
            }
        }
        if !causes.is_empty() {
            let affected = self.spaces().filter(|(space, _)| causes.concern(space));
            stale.extend(affected.map(|(space, _)| Subject::Space(space.id().uuid())));
        }
        stale
    }

    fn spaces(&self) -> impl Iterator<Item = (&Doc<Space>, &Item)> {
        self.items.values().filter_map(|item| match &item.source {
            Source::Space(space, _) => Some((space, item)),
            Source::Template(_) | Source::Server => None,
        })
    }

    /// Returns the owners of a space before and after a change that affects display names. Usually,
    /// there is none.
    fn renamed(&self, app: &App, id: Uuid) -> Vec<Id<User>> {
        let before = match self.items.get(&Subject::Space(id)).map(|item| &item.source) {
            Some(Source::Space(space, _)) => Some(space.clone()),
            _ => None,
        };
        let spaces = [before, app.replica.get(Id::from_uuid(id))];
        let [before, now] =
            spaces.map(|space| space.map(|space| (space.owner(), space.name.clone())));
        if before == now {
            return Vec::new();
        }
        [before, now].into_iter().flatten().map(|(owner, _)| owner).collect()
    }

    fn rebuild(&mut self, app: &App, lookup: &Lookup<'_>, stale: BTreeSet<Subject>) {
        let views = SpaceViews::new(app, lookup);
        let (templates, servers) = (OnceCell::new(), OnceCell::new());
        for subject in stale {
            let item = match subject {
                Subject::Space(id) => space_item(app, &views, Id::from_uuid(id)),
                Subject::Template(id) => {
                    app.replica.get::<Template>(Id::from_uuid(id)).and_then(|template| {
                        let names = templates.get_or_init(|| template_names(app).1);
                        let view = templates::show(app, &template, names);
                        Item::new(Source::Template(template), &view.name, &view)
                    })
                }
                Subject::Server(id) => {
                    let (all, names) =
                        servers.get_or_init(|| (cluster::members(app), server_names(app)));
                    let server = all.iter().find(|server| server.id().uuid() == id);
                    server.and_then(|server| {
                        let view = servers::show(app, server, names);
                        Item::new(Source::Server, &view.name, &view)
                    })
                }
            };
            self.put(subject, item);
        }
    }

    fn put(&mut self, subject: Subject, item: Option<Item>) {
        // Even if the text is the same, an edit can change who may see it.
        let state = |item: &Item| (item.hash, item.heads().to_vec());
        let now = item.as_ref().map(state);
        let before = match item {
            Some(item) => self.items.insert(subject, item),
            None => self.items.remove(&subject),
        };
        if before.as_ref().map(state) == now {
            return;
        }
        self.version += 1;
        self.changes.push_back(subject);
        if self.changes.len() > MAX_CHANGES {
            self.changes.pop_front();
        }
    }
}

/// Returns a space as events show it. A deleted one is shown until its home has removed it.
fn space_item(app: &App, views: &SpaceViews<'_>, id: Id<Space>) -> Option<Item> {
    let (space, view) = match app.replica.get(id) {
        Some(space) => {
            let view = views.show(&space);
            (space, view)
        }
        None => {
            let space = app.replica.deleted(id)?;
            let view = views.show_deleting(&space)?;
            (space, view)
        }
    };
    let view = Arc::new(view);
    Item::new(Source::Space(space, Arc::clone(&view)), &view.name, &*view)
}
