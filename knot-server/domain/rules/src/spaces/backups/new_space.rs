//! Chooses the part of a backup or a set that a new space begins with. Its other volumes begin empty.

use knot_core::{
    id::ServerId,
    model::{Repository, Server, Space, SystemVolume, Tree},
    replica::Doc,
};
use knot_facts::first_trees::FirstTrees;
use knot_records::Snapshot;
use knot_server_state::{
    access::Caller,
    app::App,
    problem::{Code, Problem},
};

use super::{
    aside, find_readable, find_with_set, open,
    paths::tree_of,
    volumes::{self, Choice},
};

/// The files that a user has named for a new space.
pub enum Part {
    /// The volume, the system or the home directory that has this path.
    Path(Vec<u8>),
    /// These volumes, or else all files.
    Volumes(Option<Choice>),
}

/// Returns the backup that has a part, and the trees to take from it.
pub(super) async fn choose(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    backup: &str,
    part: Part,
) -> Result<(Snapshot, FirstTrees), Problem> {
    let (snapshot, mut trees) = match part {
        Part::Path(typed) => {
            let found = find_readable(app, caller, &space.id().to_string(), backup, &typed).await?;
            let (reader, _slot) = open(app, caller, &found.snapshot.reference).await?;
            reader.entry(&found.path).await.map_err(|error| found.problem(app, &error))?;
            let pair = tree_of(&found.path).zip(tree_of(&found.place));
            (found.snapshot, FirstTrees::from_iter(pair))
        }
        Part::Volumes(choice) => {
            let (snapshot, set) = find_with_set(app, caller, space, backup)?;
            let trees = match (set.filter(|set| choice.is_some() || aside::is_unused(set)), choice)
            {
                (Some(set), choice) => {
                    let targets = aside::choose(app, space, &set, choice)?.into_iter();
                    targets.map(|(name, disk)| (disk.tree(), Tree::Volume(name))).collect()
                }
                (None, Some(choice)) => {
                    let names = volumes::choose(app, space, &snapshot, choice)?.into_iter();
                    names.map(Tree::Volume).map(|tree| (tree.clone(), tree)).collect()
                }
                (None, None) => return Ok((snapshot, FirstTrees::new())),
            };
            (snapshot, trees)
        }
    };
    if !trees.keys().any(|tree| snapshot.roots.contains_key(&tree.to_string())) {
        let detail =
            "nothing was created, because the backup has no such volume: see `knot backup files`";
        return Err(Problem::new(Code::NotFound, detail));
    }
    // Each of them can become the home.
    for server in app.replica.list::<Server>() {
        volumes::check_server(app, ServerId(server.id().uuid()))?;
    }
    // Without these, the space would not know its services.
    for name in [Repository::VOLUME.to_owned(), SystemVolume::Recipe.to_string()] {
        let tree = Tree::Volume(name);
        if space.repository.is_some() && trees.values().all(|own| *own != tree) {
            trees.entry(tree.clone()).or_insert(tree);
        }
    }
    Ok((snapshot, trees))
}
