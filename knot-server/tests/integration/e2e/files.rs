//! Tests of `knot cp` with real spaces.

use std::{
    fs,
    os::unix::{fs::PermissionsExt as _, process::ExitStatusExt as _},
    path::Path,
    process::{Command, Stdio},
    time::{Duration, UNIX_EPOCH},
};

use rustix::process::Signal;

use crate::e2e::fixture::{DevCluster, describe, path};

/// Returns bytes that do not repeat, so that a misplaced part is noticed.
fn content(length: usize) -> Vec<u8> {
    (0..length).map(|at| ((at * 31) ^ (at >> 11)) as u8).collect()
}

fn write(path: &Path, content: &[u8], mode: u32, modified: u64) {
    fs::write(path, content).unwrap();
    let file = fs::File::options().write(true).open(path).unwrap();
    file.set_permissions(fs::Permissions::from_mode(mode)).unwrap();
    file.set_modified(UNIX_EPOCH + Duration::from_secs(modified)).unwrap();
}

fn mode_and_time(path: &Path) -> (u32, u64) {
    let metadata = fs::metadata(path).unwrap();
    let modified = metadata.modified().unwrap().duration_since(UNIX_EPOCH).unwrap().as_secs();
    (metadata.permissions().mode() & 0o777, modified)
}

#[test]
fn files_and_directories_are_copied_both_ways() {
    let cluster = DevCluster::start(2);
    cluster.json(1, &["space", "create", "dev", "--template", "shell", "--start"]);
    let local = cluster.directory.path().join("here");
    fs::create_dir_all(local.join("src/deep/empty")).unwrap();
    write(&local.join("one"), b"one\n", 0o751, 1_700_000_000);
    write(&local.join("src/a b"), &content(300_000), 0o644, 1_600_000_000);
    write(&local.join("src/deep/none"), b"", 0o600, 1_500_000_000);
    std::os::unix::fs::symlink("one", local.join("src/link")).unwrap();

    cluster.knot(1, &["cp", path(&local.join("one")), "dev:two"]);
    let stat = cluster.knot(2, &["space", "exec", "dev", "--", "stat", "-c", "%a %Y %s", "two"]);
    assert_eq!(stat, "751 1700000000 4\n");
    // A copy replaces a different file, and skips an equal one.
    write(&local.join("one"), b"another\n", 0o640, 1_700_000_001);
    assert_eq!(cluster.json(2, &["cp", path(&local.join("one")), "dev:two"])["files"], 1);
    assert_eq!(cluster.json(2, &["cp", path(&local.join("one")), "dev:two"])["unchanged"], 1);
    assert_eq!(cluster.knot(1, &["space", "exec", "dev", "--", "cat", "two"]), "another\n");

    let output =
        cluster.client(1).args(["cp", path(&local.join("src")), "dev:."]).output().unwrap();
    assert!(describe(&output).contains("add -r"), "{}", describe(&output));
    let copied =
        cluster.client(1).args(["cp", "-r", path(&local.join("src")), "dev:."]).output().unwrap();
    assert!(copied.status.success(), "{}", describe(&copied));
    assert!(describe(&copied).contains("link: not a file or directory"), "{}", describe(&copied));
    let back = cluster.directory.path().join("back");
    cluster.knot(2, &["cp", "-r", "dev:src", path(&back)]);
    assert_eq!(fs::read(back.join("a b")).unwrap(), content(300_000));
    assert_eq!(mode_and_time(&back.join("a b")), (0o644, 1_600_000_000));
    assert_eq!(mode_and_time(&back.join("deep/none")), (0o600, 1_500_000_000));
    assert!(back.join("deep/empty").is_dir());
    // A file that is copied into an existing directory keeps its name.
    cluster.knot(1, &["cp", "dev:src/a b", path(&local)]);
    assert_eq!(mode_and_time(&local.join("a b")), (0o644, 1_600_000_000));
    // A link in the space does not choose the name.
    cluster.knot(1, &["space", "exec", "dev", "--", "ln", "-s", "src/deep/none", "report"]);
    cluster.knot(1, &["cp", "dev:report", path(&local)]);
    assert!(local.join("report").is_file() && !local.join("none").exists());
    let partial_files =
        cluster.knot(1, &["space", "exec", "dev", "--", "find", ".", "-name", "*.knot-part"]);
    assert_eq!(partial_files, "", "a completed copy left a partial file");

    for (arguments, expected) in [
        (["cp", "dev:nothing", "x"], "no such file or directory"),
        (["cp", "nothing", "dev:x"], "No such file"),
        (["cp", "a", "b"], "both paths are local"),
        (["cp", "dev:a", "dev:b"], "both paths are in spaces"),
    ] {
        let output = cluster.client(1).args(arguments).output().unwrap();
        assert!(describe(&output).contains(expected), "{}", describe(&output));
        assert!(!output.status.success());
    }
}

#[test]
fn an_interrupted_copy_resumes_where_it_stopped() {
    let cluster = DevCluster::start(1);
    cluster.json(1, &["space", "create", "dev", "--template", "shell", "--start"]);
    let local = cluster.directory.path().join("big");
    let complete = content(80 << 20);
    write(&local, &complete, 0o644, 1_700_000_000);
    cluster.knot(1, &["cp", path(&local), "dev:big"]);

    let target = cluster.directory.path().join("target");
    fs::create_dir(&target).unwrap();
    let partial_file = || {
        let mut entries = fs::read_dir(&target).unwrap().map(|entry| entry.unwrap().path());
        entries.find(|path| path.extension().is_some_and(|extension| extension == "knot-part"))
    };
    let arguments = ["cp", "dev:big", path(&target)];
    // The kernel kills a process that writes a larger file. The limit is 20 or 40 MB, because
    // shells use different block sizes.
    let client = cluster.client(1);
    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -f 40000 && exec \"$0\" \"$@\""]).arg(client.get_program());
    for (name, value) in client.get_envs() {
        match value {
            Some(value) => limited.env(name, value),
            None => limited.env_remove(name),
        };
    }
    let interrupted = limited.args(arguments).stdin(Stdio::null()).output().unwrap();
    assert_eq!(
        interrupted.status.signal(),
        Some(Signal::XFSZ.as_raw()),
        "{}",
        describe(&interrupted)
    );
    let copied_bytes = fs::metadata(partial_file().unwrap()).unwrap().len();
    assert!(
        copied_bytes > 0 && copied_bytes < complete.len() as u64,
        "the copy was not interrupted"
    );
    let copied = cluster.json(1, &arguments);
    assert_eq!((&copied["files"], &copied["resumed"]), (&1.into(), &1.into()));
    assert_eq!(copied["bytes"], complete.len() as u64 - copied_bytes);
    assert!(fs::read(target.join("big")).unwrap() == complete, "the copy differs");
    assert!(partial_file().is_none());

    // A changed file is copied from the start.
    write(&local, &content(3 << 20), 0o644, 1_700_000_009);
    let copied = cluster.json(1, &["cp", path(&local), "dev:big"]);
    assert_eq!((&copied["files"], &copied["resumed"]), (&1.into(), &0.into()));
}
