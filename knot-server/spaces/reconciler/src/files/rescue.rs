//! Gives the owner of a space that does not run its files over SFTP, through a helper.
//!
//! Volumes are at their mount points, or else in `/.volumes/NAME`. The files in `/tmp` and `/run`
//! can only be deleted. On Nomad, or if the engine has lost the image, the user has the rights of
//! root, but a system is read-only without `allow_sudo`. If root writes, a replaced file keeps its
//! owner, and a new one gets the owner of its directory.
//!
//! Caches are not available. An image's user that is not root has no further groups. A start or a
//! move ends a session, but an automatic restart waits for it.
//!
//! Until the first start after a move, a copy or a restore, a system has only its changes. Files named `.knot-deleted`
//! then list its deletions.
//!
//! The owner can also read only the unused volumes and the previous changes. No program needs those, so the space may run.

mod relay;

use std::{collections::BTreeMap, future::pending, io, time::Duration};

use knot_core::{
    agent::{
        Answer, Open, Refusal,
        rescue::{Layout, Rights},
    },
    id::Id,
    model::{ObservedState, Space, SystemVolume, Template, Tree, User},
    schema::Entity as _,
    wire::{MAX_AGENT_FRAME, write_frame},
};
use knot_engine::rescue::ImageUser;
use knot_facts::{
    failure::Failure, host_policy, indexes::is_being_copied, layout::Places,
    resolved_template::public_values,
};
use knot_records::SpaceStatus;
use knot_templates::render;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{
    storage::{Location, Storage},
    volumes::{self, OTHER_VOLUMES, PREVIOUS_PATH},
};
use crate::{
    context::{
        Context,
        helpers::{Helper, Reservation},
    },
    record,
};

/// How long to wait until another session has ended.
const TURN_TIMEOUT: Duration = Duration::from_secs(40);
/// How long to wait until a start has failed, or a stop has ended.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);
/// How often to check that.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Sends an [`Answer`], and serves the files until the client is done or the space needs them.
///
/// `note_edit` runs before the first change, and returns whether it has worked. With `only_unused`, a request for a
/// change ends the session instead.
pub(crate) async fn serve<F: Future<Output = bool>>(
    context: &Context,
    id: Id<Space>,
    user: Id<User>,
    only_unused: bool,
    mut client: impl AsyncRead + AsyncWrite + Unpin,
    note_edit: impl Fn() -> F,
) -> io::Result<()> {
    let opened = tokio::select! {
        opened = Box::pin(open(context, id, user, only_unused)) => opened,
        // A client sends nothing before the answer, so it has left.
        _ = client.read_u8() => return Ok(()),
    };
    let (helper, layout) = match opened {
        Ok(opened) => opened,
        Err(Failure(why)) => {
            let what = if only_unused { "unused volumes" } else { "files without a start" };
            let why = format!("cannot open the {what}: {why}");
            let refused = Answer::Refused { refusal: Refusal::Failed, why };
            return write_frame(&mut client, &refused, MAX_AGENT_FRAME)
                .await
                .map_err(io::Error::other);
        }
    };
    let (mut is_noted, wants_change) = (true, CancellationToken::new());
    let before_change = async {
        if only_unused {
            wants_change.cancel();
            pending::<()>().await;
        }
        let mut changes = context.replica.watch(&[Space::KIND]);
        while is_being_copied(&context.replica, id, context.me) {
            changes.next().await;
        }
        drop(changes);
        context.helpers.mark_as_writer(id, helper.id).await;
        is_noted = note_edit().await;
    };
    let session = async {
        let (mut send, receive) = helper.connection.open_bi().await?;
        write_frame(&mut send, &Open::Sftp, MAX_AGENT_FRAME).await.map_err(io::Error::other)?;
        write_frame(&mut send, &layout, MAX_AGENT_FRAME).await.map_err(io::Error::other)?;
        relay::run(&mut client, send, receive, before_change).await
    };
    let mut changes = context.replica.watch(&[Space::KIND]);
    let refused = async {
        while check(context, id, user).is_ok() {
            changes.next().await;
        }
    };
    let outcome = tokio::select! {
        biased;
        () = refused => Ok(()),
        () = wants_change.cancelled() => Ok(()),
        () = context.stop.cancelled() => Ok(()),
        relayed = session => relayed,
    };
    // The owner may have come to free a full disk, which must not lock the owner out.
    if !is_noted {
        note_edit().await;
    }
    outcome
}

/// Checks that a user may have the files, and that changes to them will last.
fn check(context: &Context, id: Id<Space>, user: Id<User>) -> Result<(), Failure> {
    let why = match context.replica.get(id) {
        None => "the space no longer exists",
        Some(space) if space.owner() != user => "only the owner of the space may do that",
        Some(space) if space.placement.server != context.me || space.moving_to().is_some() => {
            "the space is moving; try again when it has arrived"
        }
        Some(space) if space.pending_fill().is_some() => {
            "they have not been restored or copied yet; `knot backup get` reads a backup"
        }
        Some(_) => return Ok(()),
    };
    Err(Failure(why.to_owned()))
}

async fn open(
    context: &Context,
    id: Id<Space>,
    user: Id<User>,
    only_unused: bool,
) -> Result<(Helper, Layout), Failure> {
    check(context, id, user)?;
    let storage = Storage::holding(context, id).await?;
    // A start records its state before it interrupts helpers, so one of the two sees the other.
    let reservation =
        timeout(TURN_TIMEOUT, context.helpers.reserve_rescue(id)).await.map_err(|_| {
            Failure("another command is using them; try again when it has ended".to_owned())
        })?;
    if only_unused {
        return open_unused(&storage, &reservation).await;
    }
    wait_until_idle(&storage).await?;
    let (mut trees, lost) = storage.current().await?;
    // No path of the space leads to the system of a service.
    trees.retain(
        |tree, _| !matches!(as_system(tree), Some(SystemVolume::Current(of)) if !of.is_empty()),
    );
    trees.retain(|tree, _| as_system(tree) != Some(SystemVolume::Recipe));
    if trees.is_empty() {
        let nothing = "the space has no files that survive a stop".to_owned();
        return Err(Failure(lost.into_iter().next().unwrap_or(nothing)));
    }
    match (start(&storage, &reservation, &trees).await, storage.driver.rescue()) {
        // A full disk has many symptoms. The next start of any space renews the reserve.
        (Err(_), Some(engine)) if !reservation.is_interrupted() => {
            if let Err(error) = engine.release_reserve().await {
                tracing::warn!(%error, "freeing the reserve of disk failed");
            }
            start(&storage, &reservation, &trees).await
        }
        (started, _) => started,
    }
}

/// Starts a helper with the unused volumes and the previous changes, each in [`OTHER_VOLUMES`].
async fn open_unused(
    storage: &Storage<'_>,
    reservation: &Reservation,
) -> Result<(Helper, Layout), Failure> {
    // Until it has mounted its volumes, a start may give an unused one to a service.
    let mounted = async {
        while record::read(storage.context, storage.space.id()).state == ObservedState::Provisioning
        {
            sleep(POLL_INTERVAL).await;
        }
    };
    let late = |_| Failure("the space is starting; try again when it runs".to_owned());
    timeout(SETTLE_TIMEOUT, mounted).await.map_err(late)?;
    let (mut trees, _) = storage.current().await?;
    trees.retain(|tree, _| volumes::is_old(&storage.context.replica, storage.space.id(), tree));
    if trees.is_empty() {
        return Err(Failure("the space has none; `knot volume ls` lists its volumes".to_owned()));
    }
    let helper = storage.start_helper(reservation, None, &Vec::from_iter(trees.values())).await?;
    let named = trees.iter().filter_map(|(tree, location)| match tree {
        Tree::Volume(name) => Some((format!("{OTHER_VOLUMES}/{name}"), location.id())),
        Tree::Home | Tree::Attached(_) => None,
    });
    let trees = named.collect();
    Ok((helper, Layout { trees, home: None, rights: Rights::All, readable: [].into() }))
}

/// Returns whether a tree is an unused volume. No service is left to read it, and the owner can get the same files from
/// a backup, so root reads it for the owner.
fn is_unused(storage: &Storage<'_>, tree: &Tree) -> bool {
    as_system(tree).is_none() && volumes::is_old(&storage.context.replica, storage.space.id(), tree)
}

async fn wait_until_idle(storage: &Storage<'_>) -> Result<(), Failure> {
    let (context, id) = (storage.context, storage.space.id());
    let state = || context.replica.record::<SpaceStatus>(id, context.me).unwrap_or_default().state;
    let instances = || context.engines.instances_of(id.uuid(), Some(storage.driver.platform()));
    let idle = async {
        use ObservedState::{Provisioning, Running, Starting};
        while matches!(state(), Provisioning | Starting | Running)
            || !instances().is_some_and(|all| all.is_empty())
        {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(SETTLE_TIMEOUT, idle).await.map_err(|_| match instances() {
        Some(_) => Failure(format!("the space is {}; stop it, or try again", state())),
        None => Failure("the engine does not respond; ask an admin to check it".to_owned()),
    })
}

async fn start(
    storage: &Storage<'_>,
    reservation: &Reservation,
    trees: &BTreeMap<Tree, Location>,
) -> Result<(Helper, Layout), Failure> {
    let layout = layout(storage, trees).await?;
    let (mut system, mut volumes) = (None, Vec::new());
    for location in trees.values() {
        match storage.unpacked(location).await? {
            Some(unpacked) => system = Some(unpacked),
            None => volumes.push(location),
        }
    }
    Ok((storage.start_helper(reservation, system, &volumes).await?, layout))
}

/// Returns the paths of the last run, and today's rights.
async fn layout(
    storage: &Storage<'_>,
    trees: &BTreeMap<Tree, Location>,
) -> Result<Layout, Failure> {
    let (replica, space) = (&storage.context.replica, &storage.space);
    let ran = storage.earlier().await.unwrap_or_else(|| storage.template.clone());
    let names = public_values(replica, space, &ran);
    let fill = |text: &String| render::text("volumes", text, &names).ok();
    let is_system = |tree: &Tree| matches!(as_system(tree), Some(SystemVolume::Current(_)));
    let system = trees.iter().find(|(tree, _)| is_system(tree)).map(|(_, one)| one.id());
    let image = storage.resolve(&ran).map(|filled| filled.template.image).ok();
    let image = image.or_else(|| fill(&ran.image)).filter(|image| !image.is_empty());
    let user = match storage.driver.rescue() {
        Some(engine) => engine.image_user(system, image.as_deref()).await?,
        None => None,
    };
    let sudo = Template { allow_sudo: true, platform: ran.platform.clone(), ..Template::default() };
    let has_sudo = storage.template.allow_sudo
        && host_policy::violations(&host_policy::current(replica), &sudo).is_empty();
    let rights = match user {
        _ if has_sudo => Rights::All,
        Some(ImageUser { uid: 0, .. }) => Rights::All,
        Some(ImageUser { uid, gid, .. }) => Rights::User(uid, gid),
        None => Rights::Volumes,
    };
    // A repository chooses its own user.
    let of_image = user.filter(|_| !ran.devcontainer || space.repository.is_none());
    let Places { mounts, home, .. } =
        Places::of(replica, space, &ran, of_image.and_then(|user| user.home));
    let readable =
        trees.iter().filter(|(tree, _)| is_unused(storage, tree)).map(|(_, one)| one.id());
    Ok(Layout { trees: paths(storage, trees, &mounts), home, rights, readable: readable.collect() })
}

/// Returns the ids of the trees by their paths.
fn paths(
    storage: &Storage<'_>,
    trees: &BTreeMap<Tree, Location>,
    mounts: &BTreeMap<Tree, String>,
) -> BTreeMap<String, Uuid> {
    let number = |tree: &Tree| match as_system(tree) {
        Some(SystemVolume::Previous(number, "")) => Some(number),
        _ => None,
    };
    let (newest, mut paths) = (trees.keys().filter_map(number).max(), BTreeMap::new());
    for (tree, location) in trees {
        let Some(volume) = storage.context.replica.get(tree.volume(storage.space.id())) else {
            continue;
        };
        let path = match as_system(tree) {
            Some(SystemVolume::Current(_)) => Some("/"),
            Some(_) if newest.is_some() && number(tree) == newest => Some(PREVIOUS_PATH),
            _ => mounts.get(tree).map(String::as_str),
        };
        let path = path.filter(|path| !paths.contains_key(*path));
        let other = || format!("{OTHER_VOLUMES}/{}", volume.name);
        paths.insert(path.map_or_else(other, str::to_owned), location.id());
    }
    paths
}

fn as_system(tree: &Tree) -> Option<SystemVolume<'_>> {
    match tree {
        Tree::Volume(name) => SystemVolume::parse(name),
        Tree::Home | Tree::Attached(_) => None,
    }
}
