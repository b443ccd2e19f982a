//! A checkout in memory, and the steps that a home takes with it.

use std::collections::BTreeMap;

use knot_devcontainer::{
    Base, Build, Ceiling, Config, Error, Features, Files, ImageConfig, Place, Plan, Project,
    Reading, Recipe, Resolver, Source, Variables,
};

use crate::invariants::check_relative;

pub(crate) const PATH: &str = ".devcontainer/devcontainer.json";

#[derive(Clone, Debug)]
pub(crate) struct Repository {
    pub(crate) files: BTreeMap<String, Vec<u8>>,
    pub(crate) place: Place,
    pub(crate) image: ImageConfig,
    pub(crate) variables: Variables,
    pub(crate) ceiling: Ceiling,
}

impl Repository {
    pub(crate) fn new(config: impl AsRef<[u8]>) -> Self {
        let repository = Self {
            files: BTreeMap::new(),
            place: Place { name: "app".into(), id: "0123abcd".into() },
            image: ImageConfig {
                name: "base".into(),
                environment: vec!["PATH=/bin".into()],
                ..ImageConfig::default()
            },
            variables: Variables::new(),
            ceiling: Ceiling { any_port: true, ..Ceiling::default() },
        };
        repository.with(PATH, config)
    }

    pub(crate) fn with(mut self, path: &str, content: impl AsRef<[u8]>) -> Self {
        self.files.insert(path.into(), content.as_ref().to_vec());
        self
    }

    pub(crate) fn secret(mut self, name: &str, value: &str) -> Self {
        self.variables.insert(name.into(), value.into());
        self
    }

    pub(crate) fn config(&self) -> Result<Config, Error> {
        Config::parse(PATH, &self.files[PATH])
    }

    pub(crate) fn project(&self) -> Result<Project, Error> {
        let (config, mut files) = (self.config()?, Files::new());
        loop {
            match config.read(&self.place, &files)? {
                Reading::Done(project) => return Ok(*project),
                Reading::Needs(paths) => {
                    for path in paths {
                        check_relative(&path);
                        assert!(
                            files.insert(path.clone(), self.files.get(&path).cloned()).is_none()
                        );
                    }
                }
            }
        }
    }

    pub(crate) fn build(&self) -> Build {
        match self.project().unwrap().base {
            Some(Base::Build(build)) => build,
            other => panic!("{other:?}"),
        }
    }

    /// Resolves the Features. That of a registry is the file `HOST/REPOSITORY`, and has its name as digest.
    pub(crate) fn features(&self, project: &Project) -> Result<Features, Error> {
        self.resolve(Resolver::new(project))
    }

    pub(crate) fn resolve(&self, mut resolver: Resolver) -> Result<Features, Error> {
        while let Some(wanted) = resolver.wanted() {
            let path = match wanted.source {
                Source::Directory { path } => {
                    check_relative(&path);
                    format!("{path}/devcontainer-feature.json")
                }
                Source::Oci { host, repository, .. } => format!("{host}/{repository}"),
                Source::Tarball { url, .. } => url,
            };
            match self.files.get(&path) {
                Some(metadata) => resolver.add(&path, metadata)?,
                None => resolver.omit("not allowed"),
            }
        }
        resolver.finish()
    }

    /// Returns the recipe as an image's label stores it.
    pub(crate) fn label(&self) -> Result<String, Error> {
        let project = self.project()?;
        let recipe = Recipe::new(&project, &self.image, &self.features(&project)?);
        let label = serde_json::to_string(&recipe).unwrap();
        assert!(label.len() <= 256 << 10);
        Ok(label)
    }

    pub(crate) fn try_plan(&self) -> Result<Plan, Error> {
        let recipe: Recipe = serde_json::from_str(&self.label()?).unwrap();
        Ok(recipe.plan(&self.place, &self.variables, &self.ceiling))
    }

    pub(crate) fn plan(&self) -> Plan {
        self.try_plan().unwrap()
    }

    #[track_caller]
    pub(crate) fn assert_fails(&self, expected: &str) {
        let message = self.try_plan().unwrap_err().to_string();
        assert!(message.contains(expected) && !message.contains('\n'), "{message}");
    }
}

/// Returns what a plan omits, sorted.
pub(crate) fn omitted(plan: &Plan) -> Vec<&str> {
    let mut all: Vec<_> = plan.omissions.iter().map(|omission| omission.what.as_str()).collect();
    all.sort_unstable();
    all
}

/// Returns the entries of a map as `KEY=VALUE`.
pub(crate) fn pairs(map: &BTreeMap<impl ToString, impl ToString>) -> Vec<String> {
    map.iter().map(|(key, value)| format!("{}={}", key.to_string(), value.to_string())).collect()
}
