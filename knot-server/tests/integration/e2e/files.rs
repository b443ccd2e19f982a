//! Tests of `knot cp` with real spaces.

use std::{
    ffi::OsStr,
    fs,
    os::unix::{
        ffi::OsStrExt as _, fs::PermissionsExt as _, net::UnixListener, process::ExitStatusExt as _,
    },
    path::Path,
    process::{Command, Stdio},
    time::{Duration, UNIX_EPOCH},
};

use knot_test_support::{
    commands::{describe, stdout},
    dev::DevCluster,
    files::path,
};
use rustix::process::Signal;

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
    // A file that the user names is copied even if it has the length and time of the target.
    write(&local.join("one"), b"earlier\n", 0o640, 1_700_000_001);
    assert_eq!(cluster.json(2, &["cp", path(&local.join("one")), "dev:two"])["files"], 1);
    write(&local.join("one"), b"another\n", 0o640, 1_700_000_001);
    assert_eq!(cluster.json(2, &["cp", path(&local.join("one")), "dev:two"])["files"], 1);
    assert_eq!(cluster.knot(1, &["space", "exec", "dev", "--", "cat", "two"]), "another\n");

    let output = cluster.user(1).output(&["cp", path(&local.join("src")), "dev:."]);
    assert!(describe(&output).contains("add -r"), "{}", describe(&output));
    let copied = cluster.user(1).output(&["cp", "-r", path(&local.join("src")), "dev:."]);
    assert!(copied.status.success(), "{}", describe(&copied));
    assert_eq!(cluster.json(1, &["cp", "-r", path(&local.join("src")), "dev:."])["unchanged"], 2);
    let back = cluster.directory.path().join("back");
    cluster.knot(2, &["cp", "-r", "dev:src", path(&back)]);
    assert_eq!(fs::read(back.join("a b")).unwrap(), content(300_000));
    assert_eq!(mode_and_time(&back.join("a b")), (0o644, 1_600_000_000));
    assert_eq!(mode_and_time(&back.join("deep/none")), (0o600, 1_500_000_000));
    assert!(back.join("deep/empty").is_dir());
    assert_eq!(fs::read_link(back.join("link")).unwrap(), Path::new("one"));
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

/// Creates a directory with every kind of name, and all types of entries but a socket and a device.
const ODD_TREE: &str = r#"mkdir -p odd/dir; cd odd
    for name in 'caf\350' 'caf\351' 'caf\357\277\275' 'new\nline' ' -\\*' '%0255d' z; do
        printf "$name" >"$(printf "$name")"
    done
    echo wide >"$(for n in $(seq 63); do printf '\360\237\220\231'; done)"
    mkdir "$(printf 'dir/\377')"; echo deep >"$(printf 'dir/\377/\376')"
    ln -s z link; ln -s dir dirlink; ln -s nowhere dangling; ln -s loop loop; mkfifo fifo"#;
/// Prints the checksum and name of each file in the current directory.
const CHECKSUMS: &str = "find . -type f -exec cksum {} + | LC_ALL=C sort | cat -v";

#[test]
#[ignore = "slow, often"]
fn odd_names_and_entries_are_copied_or_reported_with_both_servers() {
    let cluster = DevCluster::start(1);
    let local = |script: &str| {
        stdout(Command::new("sh").args(["-ec", script]).current_dir(cluster.directory.path()))
    };
    let cp = |arguments: &[&[u8]], status: i32| {
        let mut client = cluster.client(1);
        client.arg("cp").args(arguments.iter().map(|bytes| OsStr::from_bytes(bytes)));
        let output = client.current_dir(cluster.directory.path()).output().unwrap();
        assert_eq!(output.status.code(), Some(status), "{}", describe(&output));
        describe(&output)
    };
    let expected = local(&format!("{ODD_TREE}\n{CHECKSUMS}"));
    assert_eq!(expected.matches(" ./").count(), 9, "{expected}");
    let _socket = UnixListener::bind(cluster.directory.path().join("odd/socket")).unwrap();
    cluster.apply(1, "name: own\nplatform: local\nenvironment:\n  SFTP_SERVER: built-in\n");

    for space in ["own", "shell"] {
        cluster.json(1, &["space", "create", space, "--template", space, "--start"]);
        let remote =
            |script: &str| cluster.knot(1, &["space", "exec", space, "--", "sh", "-ec", script]);
        let at = |path: &[u8]| [space.as_bytes(), b":", path].concat();
        remote(ODD_TREE);
        assert_eq!(cp(&[b"-r", b"odd", &at(b"up")], 1).matches("knot: skipped").count(), 2);
        assert_eq!(remote("cd up; readlink link dirlink dangling loop"), "z\ndir\nnowhere\nloop\n");
        assert_eq!(remote(&format!("cd up; {CHECKSUMS}")), expected);
        assert_eq!(cp(&[b"-r", &at(b"odd"), b"down"], 1).matches("knot: skipped").count(), 1);
        assert_eq!(local(&format!("cd down; {CHECKSUMS}; rm -r ../down")), expected);

        cp(&[b"odd/caf\xe8", &at(b"\xe9")], 0);
        cp(&[&at(b"\xe9"), b"\xea"], 0);
        local(r#"cmp "$(printf '\352')" "$(printf 'odd/caf\350')"; rm "$(printf '\352')""#);
        for name in [&b"odd/fifo"[..], b"odd/dangling", b"odd/loop", b"/dev/null"] {
            cp(&[name, &at(b"x")], 1);
            cp(&[&at(name), b"x"], 1);
        }

        // An upload writes the file behind a link only if the user names that link.
        cp(&[b"odd/caf\xe8", &at(b"odd/link")], 0);
        cp(&[b"odd/z", &at(b"odd/dangling")], 0);
        assert_eq!(remote("cd odd; readlink link; cat -v z nowhere"), "z\ncafM-hz");
        for target in [&b"odd/fifo"[..], b"odd/loop"] {
            cp(&[b"odd/z", &at(target)], 1);
        }
        local("mkdir -p two/dir two/dirlink; touch two/link two/z two/dir/x two/dirlink/x");
        remote("mv odd two");
        assert_eq!(cp(&[b"-r", b"two", &at(b"")], 1).matches("move it away").count(), 2);
        assert_eq!(remote("find . -name '*.knot-part'"), "");
    }
}

#[test]
#[ignore = "slow, often"]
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
