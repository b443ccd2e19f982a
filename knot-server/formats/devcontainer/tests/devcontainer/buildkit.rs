//! Compares the result of BuildKit for each Dockerfile of a table with the result of the classic builder
//! for knot's rewritten file. Run it with `.ci/docker-28 run`.
//!
//! `KNOT_TEST_CLASSIC_HOST` can name another empty engine for the rewritten files, such as Podman.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    os::unix::fs::MetadataExt as _,
    path::Path,
    process::Command,
    thread,
};

use knot_devcontainer::{BaseImage, Build, ImageConfig, Preparation, Prepared};
use serde_json::{Value, json};

use crate::fixture::Repository;

/// The Dockerfiles. Each begins with `#### NAME`.
const TABLE: &str = include_str!("buildkit.txt");
/// Number of Dockerfiles that are built at a time.
const THREADS: usize = 4;

/// Creates the base images and the directory `context`.
const SET_UP: &str = r#"
rm -rf base context
mkdir -p base/bin base/etc base/tmp base/home/dev base/usr/local/bin
chmod 1777 base/tmp
chown 1000:1000 base/home/dev
printf '%s\n' root:x:0:0::/root:/bin/sh dev:x:1000:1000::/home/dev:/bin/sh guest:x:1001:100::/:/bin/sh >base/etc/passwd
printf '%s\n' root:x:0: dev:x:1000: users:x:100: >base/etc/group
import() { name=$1; shift; tar -C base -c . | docker import "$@" - "images.test/$name:1"; }
import bare -c 'USER dev'
cp "$(command -v busybox)" base/bin/busybox
for name in $(busybox --list); do [ -e "base/bin/$name" ] || ln -s busybox "base/bin/$name"; done
import base
import guest -c 'USER guest' -c 'WORKDIR /home' -c 'ENV VERSION=1' -c 'ENV TOOLS=/opt/tools' -c 'ENTRYPOINT ["env"]' -c 'CMD ["sh"]'

mkdir -p context/tree/deep context/tree/empty context/apps/a context/apps/b/src
cd context
for file in one.sh two.sh 'my file' '$odd' tree/a.txt tree/b.md tree/.hidden tree/deep/c.md \
    apps/a/package.json apps/b/package.json apps/b/src/main.js; do echo "$file" >"$file"; done
ln -s a.txt tree/link
chmod 750 tree/deep two.sh
tar --owner 7 --group 8 -czf tree.tar.gz tree
"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Builder {
    BuildKit,
    Classic,
}

impl Builder {
    /// Returns a command in which `docker` uses this builder.
    fn command(self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env("DOCKER_BUILDKIT", if self == Self::BuildKit { "1" } else { "0" });
        let host = env::var_os("KNOT_TEST_CLASSIC_HOST").filter(|_| self == Self::Classic);
        command.envs(host.map(|host| ("DOCKER_HOST", host)));
        command
    }
}

#[test]
#[ignore = "slow"]
fn the_classic_builder_gives_the_result_of_buildkit() {
    if env::var_os("KNOT_TEST_DOCKER_28").is_none() {
        let why = "this test needs the engine of `.ci/docker-28 run`";
        assert!(env::var_os("CI").is_none(), "{why}");
        return eprintln!("SKIPPED: {why}");
    }
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    for builder in [Builder::BuildKit, Builder::Classic] {
        run(builder.command("sh").args(["-ec", SET_UP]).current_dir(root)).unwrap();
    }
    let cases = TABLE.split("#### ").skip(1).map(|case| case.split_once('\n').unwrap());
    let cases: Vec<_> = cases.collect();
    let differences: Vec<_> = thread::scope(|scope| {
        let work = |first| {
            let own = cases.iter().skip(first).step_by(THREADS);
            let check = move |(name, text): &(&str, &str)| {
                compare(root, name, text).err().map(|why| format!("#### {name}\n{why}"))
            };
            scope.spawn(move || own.filter_map(check).collect::<Vec<_>>())
        };
        let threads: Vec<_> = (0..THREADS).map(work).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    assert!(!cases.is_empty() && differences.is_empty(), "{}", differences.join("\n"));
}

fn compare(root: &Path, name: &str, text: &str) -> Result<(), String> {
    let (text, equivalent) =
        text.split_once("====\n").map_or((text, None), |it| (it.0, Some(it.1)));
    let text = match name {
        "windows" => format!("\u{feff}{}", text.replace('\n', "\r\n")),
        _ => text.to_owned(),
    };
    let arguments = json!({"GIVEN": "a 'b' \"c\" $d \\e", "LINES": "one\ntwo"});
    let config = json!({"build": {"dockerfile": "Dockerfile", "args": arguments}});
    let repository = Repository::new(config.to_string()).with(".devcontainer/Dockerfile", &text);
    repository.project().map_err(|error| error.to_string())?;
    let read = repository.build();
    let bases: Vec<_> = read.images.iter().map(|image| base(&image.full)).collect();
    let is_for_space = name == "directories";
    let Prepared { build: rewritten, attachments, .. } = repository
        .project()
        .unwrap()
        .dockerfile(None)
        .unwrap()
        .prepared(&bases, BTreeMap::new(), is_for_space, &Preparation::default())
        .map_err(|it| it.to_string())?;
    if !attachments.is_empty() {
        return Err("it needs files from outside the context".to_owned());
    }

    // BuildKit would fetch the image that this line names.
    let mut original = read;
    original.dockerfile =
        equivalent.unwrap_or(&text).replace("# syntax=docker/dockerfile:1", "# check=skip=all");
    original.arguments = serde_json::from_value(arguments).unwrap();
    let expected = build(root, name, &original, Builder::BuildKit)?;
    let actual = build(root, name, &rewritten, Builder::Classic)?;
    let missing = expected.difference(&actual).map(|line| format!("only BuildKit: {line}\n"));
    let excess = actual.difference(&expected).map(|line| format!("only knot:     {line}\n"));
    let differences: String = missing.chain(excess).collect();
    if differences.is_empty() { Ok(()) } else { Err(differences) }
}

/// Builds an image, and returns a line for each of its files and settings.
fn build(
    root: &Path,
    name: &str,
    build: &Build,
    builder: Builder,
) -> Result<BTreeSet<String>, String> {
    let name = &format!("{name}-{builder:?}").to_lowercase();
    let directory = root.join(name);
    let (file, files) = (directory.join("Dockerfile"), directory.join("files"));
    fs::create_dir_all(&files).unwrap();
    fs::write(&file, &build.dockerfile).unwrap();
    let mut docker = builder.command("docker");
    docker.args(["build", "--no-cache", "--network=none", "--tag", name, "--file"]).arg(file);
    docker.args(build.arguments.iter().map(|(name, value)| format!("--build-arg={name}={value}")));
    run(docker.arg(root.join("context")))?;
    // Without the mount points of a container, which depend on the engine.
    let export = r#"id=$(docker create --network=none "$0" none)
        docker export "$id" | tar -xp --numeric-owner --anchored --exclude=dev --exclude=proc \
            --exclude=sys --exclude=run --exclude=.dockerenv --exclude=etc/host* --exclude=etc/mtab \
            --exclude=etc/resolv.conf -C "$1"
        docker rm --volumes "$id""#;
    run(builder.command("sh").args(["-ec", export, name]).arg(&files))?;
    let settings = settings(name, builder);
    let settings = settings.as_object().unwrap().iter().filter_map(setting);
    let mut lines = settings.collect();
    list(&files, &files, &mut lines);
    Ok(lines)
}

fn setting((name, value): (&String, &Value)) -> Option<String> {
    let is_empty = [json!(null), json!(""), json!(false), json!([]), json!({})].contains(value);
    match name.as_str() {
        // The first two are traces of the builder, and knot starts no build from the result.
        "Image" | "ArgsEscaped" | "OnBuild" => None,
        _ if is_empty || (name == "WorkingDir" && value == "/") => None,
        "Env" => Some(format!("Env {:?}", BTreeSet::from_iter(strings(value)))),
        _ => Some(format!("{name} {value}")),
    }
}

fn list(root: &Path, directory: &Path, lines: &mut BTreeSet<String>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let file = path.symlink_metadata().unwrap();
        let content = if file.is_dir() {
            list(root, &path, lines);
            String::new()
        } else if file.is_symlink() {
            path.read_link().unwrap().display().to_string()
        } else if file.len() > 100_000 {
            format!("{} bytes", file.len())
        } else {
            fs::read(&path).unwrap().escape_ascii().to_string()
        };
        let path = path.strip_prefix(root).unwrap().display();
        lines.insert(format!("/{path} {}:{} {:o} {content}", file.uid(), file.gid(), file.mode()));
    }
}

fn base(image: &str) -> BaseImage {
    let settings = settings(image, Builder::Classic);
    let text = |name: &str| settings[name].as_str().unwrap_or_default().to_owned();
    let environment = strings(&settings["Env"]);
    let (user, directory) = (text("User"), text("WorkingDir"));
    let volumes = Vec::new();
    BaseImage::new(ImageConfig { user, environment, directory, ..ImageConfig::default() }, volumes)
}

fn settings(image: &str, builder: Builder) -> Value {
    let arguments = ["image", "inspect", "--format={{json .Config}}", image];
    serde_json::from_str(&run(builder.command("docker").args(arguments)).unwrap()).unwrap()
}

fn strings(list: &Value) -> Vec<String> {
    serde_json::from_value::<Option<_>>(list.clone()).unwrap().unwrap_or_default()
}

/// Returns stdout, or all output if the command fails.
fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    if output.status.success() { Ok(stdout.into_owned()) } else { Err(format!("{stdout}{stderr}")) }
}
