//! Tests of keys on a security key. [`SecurityKey`] stands in for the hardware.

use std::process::Output;

use crate::ssh::client::{Client, stdout};
use crate::ssh::security_key_agent::{PRESENT, SecurityKey, Signing};

fn sign_in(client: &Client, name: &str, key: &SecurityKey) -> Output {
    let agent = format!("IdentityAgent={}", key.socket.display());
    client.program("ssh", name, &["-o", &agent, "dev@gate", "echo in"]).output().unwrap()
}

fn assert_rejected(client: &Client, name: &str, key: &SecurityKey, case: &str) {
    let output = sign_in(client, name, key);
    assert_eq!(output.status.code(), Some(255), "{name}, {case}: it was accepted");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(stderr.contains("Permission denied"), "{name}, {case}: {stderr}");
}

#[test]
#[ignore = "slow, often"]
fn a_security_key_is_accepted_only_with_a_matching_signature() {
    let Some(client) = Client::start() else { return };
    for (name, ed25519) in [("ed25519-sk", true), ("ecdsa-sk", false)] {
        let key = SecurityKey::start(&client.directory, name, ed25519);
        client.write_config(name);
        assert_rejected(&client, name, &key, "a key that is not registered");
        client.add_key(&format!("{name}.pub"));
        assert_eq!(stdout(&sign_in(&client, name, &key), name), "in\n");

        let touched = Signing::touched("ssh:");
        let other_application = ("ssh:elsewhere", PRESENT, 7);
        key.set_signing(Signing { signed: other_application, ..touched.clone() });
        assert_rejected(&client, name, &key, "a signature for another application");
        key.set_signing(Signing { claimed: (PRESENT, 8), ..touched.clone() });
        assert_rejected(&client, name, &key, "a counter that was not signed");
        key.set_signing(Signing { signed: ("ssh:", 0, 7), ..touched.clone() });
        assert_rejected(&client, name, &key, "a touch that was not signed");
        key.set_signing(touched);
        assert_eq!(stdout(&sign_in(&client, name, &key), name), "in\n");

        // The SSH library verifies the flags as part of the signature, but does not report them. So
        // a key that was not touched, and says so, is accepted, as docs/src/ssh.md states. If this
        // assertion fails, the library has started to check them.
        key.set_signing(Signing { signed: ("ssh:", 0, 9), claimed: (0, 9) });
        assert_eq!(stdout(&sign_in(&client, name, &key), name), "in\n");
    }
}
