//! Recovery kits that were printed and typed again.

use std::fs;

use knot_backups::cuts::Kit;
use knot_test_support::cluster::TestCluster;

use super::Backups as _;

#[test]
fn check_key_names_each_typo() {
    let cluster = TestCluster::backed_up(1);
    let (page, copy) = (fs::read_to_string(cluster.kit()).unwrap(), cluster.beside("typed.toml"));
    let kit: Kit = page.parse().unwrap();
    let check = |text: String| {
        fs::write(&copy, text).unwrap();
        cluster.servers[0].try_command(&["backup", "check-key", "--kit", &copy])
    };
    check(format!(
        "\u{feff}{}",
        page.replace(&kit.key, &kit.key.to_lowercase()).replace('\n', "\r\n")
    ))
    .unwrap();

    let typo = |value: &str| {
        let first = if value.starts_with('0') { '1' } else { '0' };
        page.replace(value, &format!("{first}{}", &value[1..]))
    };
    let (name, password) = kit.restic_passwords.first_key_value().unwrap();
    let line = page.lines().position(|line| line.starts_with("key")).unwrap() + 1;
    for (text, cause) in [
        (typo(password), format!("the password `{name}`")),
        (typo(&kit.signer), "`signer`".to_owned()),
        (typo(&kit.cluster.to_string()), "`cluster`".to_owned()),
        (page.replace("key = \"", "key = “"), format!("line {line} has a curly quote")),
        (page.replace("AGE-SECRET", "AGE-\nSECRET"), "wrapped".to_owned()),
    ] {
        let error = check(text).unwrap_err();
        assert!(error.contains(&cause) && !error.contains(password), "no {cause} in: {error}");
    }
}
