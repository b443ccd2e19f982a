//! The causes that end a lasting stream, and the way in for a laptop without a login.

use std::{
    fs::File,
    process::{Command, Stdio},
};

use knot_test_support::{
    commands::{describe, output, stdout},
    files::path,
    wait::{bounded, eventually},
};
use serde_json::{Value, json};

use super::{laptop::Laptop, site::Site};
use crate::{
    api::fixture::{Client, PASSWORD},
    ssh::client::Piped,
};

/// The admin's commands that end the streams of the guest `USER`, each with the reason that clients must give.
const ENDINGS: [(&str, &str); 4] = [
    ("token delete laptop --user USER", "your API token was deleted: sign in again"),
    ("space unshare dev USER", "the space is no longer shared with you: ask its owner"),
    ("user disable USER", "your account was disabled: ask an admin"),
    ("space restart dev", "restart"),
];

#[test]
#[ignore = "slow"]
fn streams_end_with_their_reason_and_a_key_needs_no_login() {
    let Some(site) = Site::start(1, &["flock"], "true") else { return };
    for (n, (command, reason)) in ENDINGS.into_iter().enumerate() {
        an_attached_stream_ends(&site, &format!("attached{n}"), command, reason);
        a_waiting_stream_ends(&site, &format!("waiting{n}"), command, reason);
    }
    a_short_timeout_gives_up_at_both_ends(&site);
    a_named_key_works_without_a_login(&site);
    a_waiting_stream_is_not_use(&site);
}

fn an_attached_stream_ends(site: &Site, user: &str, command: &str, reason: &str) {
    let sessions = locking_sessions(site, user);
    end_sessions(site, user, command);
    for errors in sessions.map(Session::failure) {
        assert!(errors.contains(reason), "{command}, while attached: {errors}");
    }
}

fn a_waiting_stream_ends(site: &Site, user: &str, command: &str, reason: &str) {
    let mut sessions = locking_sessions(site, user);
    site.uplink.disconnect();
    for session in &mut sessions {
        session.0.types("this must not come back\n");
    }
    end_sessions(site, user, command);
    site.uplink.enter_new_network();
    for errors in sessions.map(Session::failure) {
        assert!(errors.contains(reason), "{command}, while waiting: {errors}");
    }
}

/// Returns the sessions of a new guest. Their processes lock a file with the guest's name, for as long as they run.
fn locking_sessions(site: &Site, user: &str) -> [Session; 2] {
    let script = format!("exec flock -s {user} sh -c 'echo locked; exec cat'");
    clients(&guest(site, user), &script).map(|client| {
        let mut session = Session::open(client);
        assert_eq!(session.0.line(), "locked");
        session
    })
}

/// Runs one of the [`ENDINGS`], and waits until the processes of [`locking_sessions`] are gone.
fn end_sessions(site: &Site, user: &str, command: &str) {
    let file = File::open(site.files.join(user)).unwrap();
    assert!(file.try_lock().is_err(), "the processes have ended too early");
    site.cluster.knot(0, &command.replace("USER", user));
    eventually("the processes in the space to end", || file.try_lock().ok());
}

fn a_short_timeout_gives_up_at_both_ends(site: &Site) {
    let laptop = site.laptop("script", 0, &site.cluster.token());
    let patient = clients(&laptop, "cat").map(Session::open);
    let impatient = clients(&laptop, "cat; echo ended >>ended").map(|mut client| {
        client.env("KNOT_RECONNECT_TIMEOUT", "5s");
        Session::open(client)
    });
    site.uplink.disconnect();
    for errors in impatient.map(Session::failure) {
        assert!(errors.contains("knot: "), "{errors}");
    }
    eventually("the agent to end the input of both commands", || {
        let ended = std::fs::read_to_string(site.files.join("ended")).ok()?;
        (ended == "ended\nended\n").then_some(())
    });
    site.uplink.enter_new_network();
    for Session(mut client) in patient {
        client.types("still here\n");
        assert_eq!(client.line(), "still here");
    }
}

fn a_named_key_works_without_a_login(site: &Site) {
    let laptop = site.laptop("signed-out", 0, &site.cluster.token());
    stdout(&mut laptop.knot("logout"));
    let refused = output(laptop.ssh(&[], "dev").arg("true"));
    assert_eq!(refused.status.code(), Some(255), "{}", describe(&refused));
    let mut ssh = laptop.ssh(&["-i", path(&site.cluster.path("key"))], "dev");
    assert_eq!(stdout(ssh.arg("echo $KNOT_SPACE")), "dev\n");
}

/// While they are attached, these commands keep a space running.
fn a_waiting_stream_is_not_use(site: &Site) {
    let laptop = site.laptop("asleep", 0, &site.cluster.token());
    let sessions = clients(&laptop, "cat").map(Session::open);
    site.uplink.disconnect();
    site.cluster.apply(0, "name: box\nplatform: local\nidle_timeout: 2s\nstart_on_connect: true\n");
    let stopped = site.cluster.wait_for(0, "dev", "observed", "stopped");
    assert!(stopped["cause"].as_str().unwrap().contains("without use"), "{stopped}");
    site.uplink.enter_new_network();
    for errors in sessions.map(Session::failure) {
        assert!(errors.contains("stop") || errors.contains("not running"), "{errors}");
    }
    let space = site.cluster.space(0, "dev");
    for field in ["desired", "generation"] {
        assert_eq!(space[field], stopped[field], "a resume has started the space");
    }
}

/// Creates a user with whom `dev` is shared, and returns the user's laptop. Its API token is called `laptop`.
fn guest(site: &Site, name: &str) -> Laptop {
    let cluster = &site.cluster;
    let link = cluster.knot(0, &["user", "create", name, "--json"]);
    let link: Value = serde_json::from_str(&link).unwrap();
    let visitor = Client { token: None, ..Client::admin(cluster, 0) };
    let accepted = cluster.block_on(visitor.choose_password(&link, PASSWORD, name));
    assert!(accepted.status.is_success(), "{}", accepted.text);
    let credentials = json!({"user": name, "password": PASSWORD, "token_name": "laptop"});
    let signed_in = cluster.block_on(visitor.post("/sign-in", credentials)).ok();
    cluster.knot(0, &["space", "share", "dev", name]);
    site.laptop(name, 0, signed_in["token"].as_str().unwrap())
}

/// Returns `ssh` and `knot space exec`. Each prints a line in `dev`, and then runs a script.
fn clients(laptop: &Laptop, script: &str) -> [Command; 2] {
    let script = format!("echo up; {script}");
    let mut ssh = laptop.ssh(&[], "admin+dev");
    ssh.arg(&script);
    [ssh, laptop.knot(&["space", "exec", "admin+dev", "--", "sh", "-c", &script])]
}

/// One of the [`clients`], whose script has begun.
struct Session(Piped);

impl Session {
    fn open(mut client: Command) -> Self {
        let mut client = Piped::start(client.stderr(Stdio::piped()));
        assert_eq!(client.line(), "up");
        Self(client)
    }

    /// Waits until the client fails without further output, although its input is open. Returns its stderr.
    fn failure(mut self) -> String {
        let child = &mut self.0.0;
        let (_input, errors) = (child.stdin.take(), child.stderr.take().unwrap());
        let (errors, status) = bounded(child.id(), || {
            (std::io::read_to_string(errors).unwrap(), child.wait().unwrap())
        });
        // Without a code, the test has killed it.
        assert!(status.code().is_some_and(|code| code != 0), "{status}: {errors}");
        assert_eq!(self.0.line(), "", "{errors}");
        errors
    }
}
