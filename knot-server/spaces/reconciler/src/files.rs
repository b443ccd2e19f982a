//! The volumes of a space, and access to its files: through its agent while it runs, and otherwise through a helper.

mod last_run;
pub(crate) mod measure;
pub(crate) mod moment;
pub(crate) mod origins;
pub(crate) mod rescue;
mod storage;
mod stream;
pub(crate) mod volumes;

use std::collections::BTreeMap;

use futures_util::future::join_all;
use knot_core::{
    agent::files::{Pulse, Request, Scope, Stamp},
    generation::Generation,
    id::Id,
    model::{ObservedState, Placement, Reattach, Space, SystemVolume, Tree, Volume},
    net::Agents,
};
use knot_facts::{failure::Failure, indexes::volumes_of};
use knot_records::SpaceStatus;
use quinn::{RecvStream, SendStream};
use uuid::Uuid;

use self::storage::Location;
pub(crate) use self::{
    storage::{Archived, Storage},
    stream::{BUFFER, Items, Reader, Sent, Writer, buffered, receive, shorten, write_item},
};
use crate::context::{
    Context,
    attempt::AttemptError,
    helpers::{Helper, Reservation},
};

/// The files of a space cannot be opened.
pub(crate) enum OpenError {
    /// A tree has disappeared, as this problem says. Waiting does not help.
    Missing(String),
    /// Another attempt may succeed.
    Unavailable(Failure),
}

impl From<OpenError> for Failure {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Missing(problem) => {
                Self(format!("{problem}: start the space first, which restores missing files"))
            }
            OpenError::Unavailable(failure) => failure,
        }
    }
}

impl From<OpenError> for AttemptError {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Missing(_) => Self::Failed(Failure::from(error).0),
            OpenError::Unavailable(failure) => failure.into(),
        }
    }
}

/// Open trees of a space. Read or write one of them at a time.
pub(crate) struct Files {
    space: Id<Space>,
    agents: Agents,
    trees: BTreeMap<Tree, Location>,
    /// The helpers, each with the ids of its trees. The space's own agent serves all others.
    helpers: Vec<(Helper, Vec<Uuid>)>,
    /// The instance that was running when the files were opened. Without one, a start or a change ends all streams.
    pub(crate) instance: Option<Generation>,
    /// The ids of the trees that only services can write.
    of_services: Vec<Uuid>,
    /// The result of [`exchanges`] when the files were opened.
    exchanges: Vec<(Id<Volume>, Reattach)>,
}

/// Opens the current files of a space on its home. The space may be running, stopped or deleted.
pub(crate) async fn open(context: &Context, id: Id<Space>) -> Result<Files, OpenError> {
    complete(open_through(context, id, true).await)
}

/// Like [`open`], but only through helpers, which can read the files of every user.
pub(crate) async fn open_beside(context: &Context, id: Id<Space>) -> Result<Files, OpenError> {
    complete(open_through(context, id, false).await)
}

fn complete(opened: Result<(Files, Vec<String>), Failure>) -> Result<Files, OpenError> {
    let (files, lost) = opened.map_err(OpenError::Unavailable)?;
    lost.into_iter().next().map_or(Ok(files), |problem| Err(OpenError::Missing(problem)))
}

/// Like [`open`], but leaves out the volumes that have disappeared, and returns a problem for each.
pub(crate) async fn open_remaining(
    context: &Context,
    id: Id<Space>,
) -> Result<(Files, Vec<String>), Failure> {
    open_through(context, id, true).await
}

async fn open_through(
    context: &Context,
    id: Id<Space>,
    uses_agent: bool,
) -> Result<(Files, Vec<String>), Failure> {
    let storage = Storage::holding(context, id).await?;
    let exchanges = exchanges(context, id);
    let (trees, lost) = storage.current().await?;
    // A start records its state before it interrupts helpers, so one of the two sees the other.
    let mut reservation = context.helpers.reserve_reader(id).ok_or_else(|| {
        Failure("a command such as `knot cp` is changing the files; wait for its end".to_owned())
    })?;
    let status: SpaceStatus = context.replica.record(id, context.me).unwrap_or_default();
    let instances = context.engines.instances_of(id.uuid(), Some(storage.driver.platform()));
    let is_idle = instances.is_some_and(|instances| instances.is_empty());
    let system = trees.get(&own_system()).map(Location::id);
    let instance = status.is_usable().then_some(status.generation);
    // The helper of a running system shares its processes.
    if let Some(instance) = instance.filter(|_| system.is_some()) {
        reservation.tie_to(instance);
    }
    let mut mounted = match status.state {
        _ if status.is_usable() && !uses_agent => None,
        _ if status.is_usable() => {
            Some(stream::trees(context.net.agents().open(id.uuid()).await?).await?)
        }
        state if is_idle && state != ObservedState::Provisioning => None,
        state => return Err(Failure(format!("the files are not available: the space is {state}"))),
    };
    let has_services = status.workspace.is_some_and(|workspace| !workspace.services.is_empty());
    let is_of_services = |tree: &Uuid| {
        has_services
            && Some(*tree) != system
            && mounted.as_ref().is_some_and(|all| !all.contains(tree))
    };
    let of_services = trees.values().map(Location::id).filter(is_of_services).collect();
    // An agent that leaves its system to a helper is not root, so it cannot read all of a volume either.
    mounted.take_if(|served| system.is_some_and(|system| !served.contains(&system)));
    let files = Files::new(&storage, reservation, trees, mounted.unwrap_or_default()).await?;
    Ok((Files { instance, of_services, exchanges, ..files }, lost))
}

/// Returns the volumes of a space that have got other files. Each emptying changes the result.
pub(crate) fn exchanges(context: &Context, space: Id<Space>) -> Vec<(Id<Volume>, Reattach)> {
    let volumes = volumes_of(&context.replica, space).into_iter();
    volumes.filter_map(|volume| Some((volume.id(), volume.reattach?))).collect()
}

fn own_system() -> Tree {
    Tree::Volume(SystemVolume::Current("").to_string())
}

/// Asks the agent of a running space for its pulse.
pub(crate) async fn pulse(context: &Context, id: Id<Space>) -> Result<Pulse, Failure> {
    let streams = context.net.agents().open(id.uuid()).await?;
    let (_send, mut reply) = stream::request(streams, Request::Trees, Scope::default()).await?;
    let _trees: Vec<Uuid> = receive(&mut reply).await?;
    receive(&mut reply).await
}

/// Returns the volumes and home directories of a space that this server has archived.
pub(crate) async fn archives(context: &Context, id: Id<Space>) -> Result<Vec<Archived>, Failure> {
    Storage::of(context, id).await?.archived().await
}

/// Opens archived files, at most one archive for each tree.
pub(crate) async fn open_archived(
    context: &Context,
    id: Id<Space>,
    archives: &[Archived],
) -> Result<Files, AttemptError> {
    let storage = Storage::of(context, id).await?;
    let trees = archives.iter().map(|one| (one.tree.clone(), one.location.clone())).collect();
    Files::new(&storage, context.helpers.reserve(None), trees, Vec::new()).await
}

/// Opens the volumes that are named after a placement, and creates those that do not exist. Each of the `trees` is the
/// name under which it is written, and the space's own name for it.
pub(crate) async fn open_incoming(
    storage: &Storage<'_>,
    placement: Placement,
    trees: &[(Tree, Tree)],
) -> Result<Files, AttemptError> {
    let Storage { context, space, template, .. } = storage;
    let (mut located, mut specs) = (BTreeMap::new(), Vec::new());
    for (tree, own) in trees {
        let spec = volumes::incoming(context, space.id(), template, own, placement);
        located.insert(tree.clone(), Location::Volume(spec.clone()));
        specs.push(spec);
    }
    volumes::disks::note_creation(context, space.id(), &specs).await.map_err(Failure::from)?;
    storage.place(&located).await;
    Files::new(storage, context.helpers.reserve(Some(space.id())), located, Vec::new()).await
}

impl Files {
    async fn new(
        storage: &Storage<'_>,
        reservation: Reservation,
        trees: BTreeMap<Tree, Location>,
        mounted: Vec<Uuid>,
    ) -> Result<Self, AttemptError> {
        let (space, agents) = (storage.space.id(), storage.context.net.agents().clone());
        let (helpers, instance, of_services, exchanges) = Default::default();
        let mut files = Self { space, agents, trees, helpers, instance, of_services, exchanges };
        let mut others = files.trees.clone();
        others.retain(|_, tree| !mounted.contains(&tree.id()));
        files.start_helpers(storage, reservation, others).await?;
        Ok(files)
    }

    async fn start_helpers(
        &mut self,
        storage: &Storage<'_>,
        reservation: Reservation,
        trees: BTreeMap<Tree, Location>,
    ) -> Result<(), AttemptError> {
        let (mut volumes, mut systems) = (Vec::new(), Vec::new());
        for location in trees.values() {
            match storage.unpacked(location).await? {
                Some(system) => systems.push(Some(system)),
                None => volumes.push(location),
            }
        }
        if systems.is_empty() && !volumes.is_empty() {
            systems.push(None);
        }
        // Each system needs a helper of its own. The first one has the volumes too.
        for system in systems {
            let volumes = std::mem::take(&mut volumes);
            let ids =
                volumes.iter().map(|volume| volume.id()).chain(system.map(|one| one.id)).collect();
            self.helpers.push((storage.start_helper(&reservation, system, &volumes).await?, ids));
        }
        Ok(())
    }

    /// Returns whether the space's own agent serves a tree.
    fn needs_agent(&self, tree: &Tree) -> bool {
        self.trees.get(tree).is_some_and(|location| self.helper(location.id()).is_none())
    }

    fn helper(&self, tree: Uuid) -> Option<&Helper> {
        self.helpers.iter().find(|(_, trees)| trees.contains(&tree)).map(|(helper, _)| helper)
    }

    /// Returns whether a helper has ended. That of a running system ends with the system's container.
    fn has_lost_helper(&self) -> bool {
        self.helpers.iter().any(|(helper, _)| helper.connection.close_reason().is_some())
    }

    /// Lets helpers serve these trees of a running space.
    async fn leave_to_helpers(
        &mut self,
        storage: &Storage<'_>,
        trees: &[Tree],
    ) -> Result<(), AttemptError> {
        let Context { helpers, replica, me, .. } = storage.context;
        let mut reservation = helpers.reserve(Some(self.space));
        let status: SpaceStatus = replica.record(self.space, *me).unwrap_or_default();
        if !status.is_usable() || Some(status.generation) != self.instance {
            return Err(AttemptError::Interrupted("the space was stopped".to_owned()));
        }
        if trees.contains(&own_system()) {
            reservation.tie_to(status.generation);
        }
        let mut served = self.trees.clone();
        served.retain(|tree, _| trees.contains(tree) && self.needs_agent(tree));
        self.start_helpers(storage, reservation, served).await
    }

    /// Returns the trees, sorted.
    pub(crate) fn trees(&self) -> Vec<Tree> {
        self.trees.keys().cloned().collect()
    }

    /// Reads a tree, without the content of the files that have one of the `known` stamps.
    pub(crate) async fn read(&self, tree: &Tree, known: &[Stamp]) -> Result<Reader, AttemptError> {
        self.read_part(tree, known, Scope::default()).await
    }

    /// Like [`Self::read`], within a scope.
    pub(crate) async fn read_part(
        &self,
        tree: &Tree,
        known: &[Stamp],
        scope: Scope,
    ) -> Result<Reader, AttemptError> {
        let (mut send, receive) = self.request(tree, |tree| Request::Read { tree }, scope).await?;
        Ok(Reader::start(&mut send, buffered(receive), known).await?)
    }

    /// Replaces the content of a tree.
    pub(crate) async fn write(&self, tree: &Tree) -> Result<Writer, AttemptError> {
        Ok(Writer::new(self.request(tree, |tree| Request::Write { tree }, Scope::default()).await?))
    }

    /// Waits until the helpers are removed.
    pub(crate) async fn close(self) {
        join_all(self.helpers.into_iter().map(|(helper, _)| helper.close())).await;
    }

    async fn request(
        &self,
        tree: &Tree,
        request: fn(Uuid) -> Request,
        scope: Scope,
    ) -> Result<(SendStream, RecvStream), AttemptError> {
        let id =
            self.trees.get(tree).ok_or_else(|| Failure(format!("the space has no {tree}")))?.id();
        let streams = match self.helper(id) {
            Some(helper) => helper.connection.open_bi().await.map_err(|error| {
                Failure(format!("the connection to the helper with the files has ended: {error}"))
            })?,
            None => self.agents.open(self.space.uuid()).await.map_err(Failure::from)?,
        };
        stream::request(streams, request(id), scope).await
    }
}
