//! Takes the files of a repository through the steps of a start, and checks each result.

#[path = "../../../knot-server/formats/devcontainer/tests/devcontainer/invariants.rs"]
mod invariants;

use knot_devcontainer::{
    Ceiling, Config, Files, ImageConfig, Place, Reading, Recipe, Resolver, Source, Variables,
};

use self::invariants::{SECRET, check_base, check_plan, check_relative};

/// The byte between the files of an input.
pub const SEPARATOR: u8 = 0x1e;

/// Splits an input into `N` files. Missing ones are empty.
pub fn files<const N: usize>(input: &[u8]) -> [&[u8]; N] {
    let mut parts = input.splitn(N, |byte| *byte == SEPARATOR);
    [(); N].map(|()| parts.next().unwrap_or_default())
}

/// Checks a configuration. `file` returns the content for a path, or for the id of a Feature.
pub fn check<'a>(config: &[u8], label: &[u8], file: impl Fn(&str) -> Option<&'a [u8]>) {
    // The fuzzer learns the strings that the checks compare with.
    let is_honest = |bytes: &[u8]| !String::from_utf8_lossy(bytes).contains(SECRET);
    let file = |path: &str| file(path).filter(|content| is_honest(content));
    if !is_honest(config) || !is_honest(label) {
        return;
    }
    let place = Place { name: "app".into(), id: "0123".into() };
    let variables = Variables::from([("S".into(), SECRET.into())]);
    let Ok(config) = Config::parse(".devcontainer/devcontainer.json", config) else { return };
    assert!(config.initialize(&place, &variables).iter().all(|program| !program.is_empty()));
    let mut files = Files::new();
    let project = loop {
        match config.read(&place, &files) {
            Ok(Reading::Done(project)) => break project,
            Ok(Reading::Needs(paths)) => {
                for path in paths {
                    check_relative(&path);
                    assert!(files.insert(path.clone(), file(&path).map(<[u8]>::to_vec)).is_none());
                }
            }
            Err(error) => return assert!(!error.to_string().contains(char::is_control)),
        }
    };
    project.base.iter().chain(project.services.values()).for_each(check_base);
    let mut resolver = Resolver::new(&project);
    while let Some(wanted) = resolver.wanted() {
        if let Source::Directory { path } = &wanted.source {
            check_relative(path);
        }
        match file(&wanted.id).map(|metadata| resolver.add(&wanted.id, metadata)) {
            Some(Ok(())) => {}
            Some(Err(_)) => return,
            None => resolver.omit("it does not exist"),
        }
    }
    let Ok(features) = resolver.finish() else { return };
    let image = ImageConfig {
        environment: vec!["PATH=/bin".into()],
        metadata: Some(String::from_utf8_lossy(label).into()),
        ..ImageConfig::default()
    };
    assert!(features.installs(&project, &image).steps.len() <= 64);
    let stored =
        serde_json::to_string(&Recipe::new(&project, &image, &features)).expect("a recipe is JSON");
    assert!(stored.len() <= 256 << 10);
    let recipe: Recipe = serde_json::from_str(&stored).expect("a stored recipe can be read");
    let ceiling = Ceiling {
        taken: ["/taken".into()].into(),
        ports: [80].into(),
        shm_size: Some(1 << 20),
        ..Ceiling::default()
    };
    check_plan(&recipe.plan(&place, &variables, &ceiling), &ceiling);
}
