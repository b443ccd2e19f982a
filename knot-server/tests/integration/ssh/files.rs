//! Tests of `scp` and `sftp`, with the SFTP server of the image and with that of the agent.

use std::{fs::File, io::Write as _, process::Stdio, time::Instant};

use crate::ssh::client::{Client, checksum, stdout, write_random_file};

/// Checks what both SFTP servers must support.
fn check_file_transfer(client: &Client) {
    let home = client.stdout_of("pwd").trim().to_owned();
    let local = client.directory.join("local");
    write_random_file(&local, 3_000_001);
    std::fs::set_permissions(&local, std::os::unix::fs::PermissionsExt::from_mode(0o750)).unwrap();
    let local = local.to_str().unwrap();
    let downloaded = client.directory.join("back");

    let scp = |from: &str, to: &str| {
        stdout(&client.program("scp", "key", &["-p", "-r", from, to]).output().unwrap(), "scp");
    };
    scp(local, "space:there");
    assert_eq!(client.stdout_of("stat -c %a there").trim(), "750");
    scp("space:there", downloaded.to_str().unwrap());
    assert!(std::fs::read(local).unwrap() == std::fs::read(&downloaded).unwrap());
    let tree = client.directory.join("tree");
    std::fs::create_dir_all(tree.join("a/b")).unwrap();
    std::fs::write(tree.join("a/b/c"), "deep").unwrap();
    scp(tree.to_str().unwrap(), "space:tree");
    assert_eq!(client.stdout_of("cat tree/a/b/c"), "deep");

    let batch = "mkdir made\ncd made\npwd\nput LOCAL one\nchmod 600 one\nrename one two\nsymlink two link\n\
        ln two hard\nls -l\nls -l link\nget link BACK\nrm link\ndf .\ncd ..\nrmdir empty\n"
        .replace("LOCAL", local)
        .replace("BACK", downloaded.to_str().unwrap());
    client.stdout_of("rm -rf made empty; mkdir empty");
    let mut sftp = client
        .program("sftp", "key", &["-b", "-", "space"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    sftp.stdin.take().unwrap().write_all(batch.as_bytes()).unwrap();
    let output = stdout(&sftp.wait_with_output().unwrap(), "sftp");
    assert!(output.contains(&format!("Remote working directory: {home}/made")), "{output}");
    let listed = |name: &str| {
        let line = output
            .lines()
            .find(|line| line.trim_end().ends_with(name) && !line.starts_with("sftp>"));
        line.unwrap_or_else(|| panic!("no {name}: {output}")).to_owned()
    };
    let two = listed(" two");
    assert!(two.starts_with("-rw-------") && two.contains(" 3000001 "), "{two}");
    assert!(listed(" link").starts_with("lrwxrwxrwx"), "{output}");
    assert!(std::fs::read(local).unwrap() == std::fs::read(&downloaded).unwrap());
    assert_eq!(client.stdout_of("ls made").split_whitespace().collect::<Vec<_>>(), ["hard", "two"]);
    assert_eq!(client.stdout_of("readlink made/link 2>/dev/null || echo none").trim(), "none");

    // A missing file is reported.
    let mut failed = client.program("sftp", "key", &["-b", "-", "space"]);
    failed.stdin(Stdio::piped()).stderr(Stdio::piped()).stdout(Stdio::piped());
    let mut failed = failed.spawn().unwrap();
    failed.stdin.take().unwrap().write_all(b"get nothing\n").unwrap();
    let failed = failed.wait_with_output().unwrap();
    assert_eq!(failed.status.code(), Some(1));
    let output = String::from_utf8_lossy(&failed.stderr);
    assert!(output.contains("nothing\" not found") || output.contains("No such file"), "{output}");
}

#[test]
fn the_agent_serves_sftp_if_the_image_has_no_server() {
    let template = "name: own\nplatform: local\nenvironment:\n  SFTP_SERVER: built-in\n";
    let Some(client) = Client::shared(template) else { return };
    check_file_transfer(&client);
}

#[test]
fn the_sftp_server_of_the_image_is_preferred() {
    let is_installed = std::path::Path::new("/usr/lib/openssh/sftp-server").exists();
    if !knot_test_support::engine::have("OpenSSH's sftp-server", is_installed) {
        return;
    }
    let Some(client) = Client::shared("shell") else { return };
    check_file_transfer(&client);
}

/// Set `KNOT_SSH_BYTES=4294967296` to transfer 4 GiB, which takes minutes.
#[test]
#[ignore = "slow, often"]
fn a_large_transfer_survives_repeated_key_exchanges() {
    let Some(client) = Client::shared("shell") else { return };
    let bytes = std::env::var("KNOT_SSH_BYTES").ok().and_then(|bytes| bytes.parse().ok());
    let bytes = bytes.unwrap_or(64 << 20);
    let file = client.directory.join("large");
    write_random_file(&file, bytes);
    let expected = checksum(File::open(&file).unwrap());
    let options = ["-v", "-o", "RekeyLimit=1M", "space"];
    let started = Instant::now();
    let mut upload = client.ssh(&[&options[..], &["cksum"]].concat());
    let output = upload.stdin(File::open(&file).unwrap()).output().unwrap();
    println!("{bytes} bytes up in {:?}", started.elapsed());
    assert_eq!(stdout(&output, "upload"), expected);
    let exchanges =
        String::from_utf8_lossy(&output.stderr).matches("SSH2_MSG_NEWKEYS sent").count();
    assert!(exchanges > 10, "{exchanges} key exchanges");

    let started = Instant::now();
    let line = format!("cat {}", file.display());
    let mut download = client.ssh(&[&options[1..], &[&line]].concat());
    let mut download = download.stdout(Stdio::piped()).spawn().unwrap();
    assert_eq!(checksum(download.stdout.take().unwrap()), expected);
    assert!(download.wait().unwrap().success());
    println!("{bytes} bytes down in {:?}", started.elapsed());
}
