//! Restores of one path or one volume, by the paths of the space.

use serde_json::Value;

use super::fixture::Keepers;

fn back_up(site: &Keepers) -> Value {
    serde_json::from_str(&site.knot("backup now dev --json")).unwrap()
}

/// Returns the backup that a restore has named for undoing it, and any further option.
fn undo_of(output: &str) -> &str {
    output.split_once("--backup ").expect(output).1.trim_end_matches(['`', '\n'])
}

#[test]
#[ignore = "slow, often"]
fn a_file_a_directory_and_a_volume_come_back_and_each_restore_can_be_undone() {
    let site = Keepers::start(2);
    let long = "n".repeat(120);
    let write = format!(
        "mkdir -p src/deep; echo one > src/a; echo long > src/deep/{long}; ln -s a src/link; \
         head -c 3000001 /dev/urandom > src/big; chmod 750 src/big; echo rows > data/db; cksum < src/big"
    );
    let sum = site.shell("dev", &write);
    site.wait_for_keeper();
    let first = back_up(&site);
    let (id, time) = (first["id"].as_str().unwrap(), first["time"].as_str().unwrap());
    site.shell(
        "dev",
        "echo two > src/a; echo new > src/b; rm -r src/deep src/link src/big; echo lost > data/db",
    );
    back_up(&site);
    back_up(&site);
    let versions: Value = serde_json::from_str(&site.knot("backup ls dev src/a --json")).unwrap();
    assert_eq!(versions["versions"].as_array().unwrap().len(), 2, "{versions}");
    assert_eq!(site.knot(&format!("backup get dev data/db - --at {time}")), "rows\n");

    let output = site.knot(&format!("backup restore dev src/a --at {time}"));
    assert_eq!(site.shell("dev", "cat src/a; ls src"), "one\na\nb\n");
    site.knot(&format!("backup restore dev src/a --backup {}", undo_of(&output)));
    assert_eq!(site.shell("dev", "cat src/a"), "two\n");
    // No time is needed for a file that was deleted.
    let output = site.knot("backup restore dev src/big");
    assert_eq!(site.shell("dev", "cksum < src/big"), sum);
    site.knot(&format!("backup restore dev src/big --backup {}", undo_of(&output)));
    assert_eq!(site.shell("dev", "ls src"), "a\nb\n");
    let output = site.knot(&format!("backup restore dev src --backup {id}"));
    let shown = site.shell("dev", "cat src/link src/b src/deep/*; stat -c %a src/big");
    assert_eq!(shown, "one\nnew\nlong\n750\n");
    site.knot(&format!("backup restore dev src --backup {}", undo_of(&output)));
    assert_eq!(site.shell("dev", "cat src/a; ls src"), "two\na\nb\n");
    assert!(site.refused("backup restore dev src/none").contains("no backup of dev has src/none"));
    assert!(site.refused("backup restore dev --at 2020-01-01").contains("the oldest is of"));
    assert!(site.refused("backup restore dev --volume none").contains("expected one of data"));

    site.knot(&format!("backup restore dev --volume data --backup {id}"));
    assert_eq!(site.shell("dev", "cat data/db src/b"), "rows\nnew\n");
    let list: Value = serde_json::from_str(&site.knot("backup ls dev --json")).unwrap();
    let mut all = list["backups"].as_array().unwrap().iter();
    let before = all.find(|one| one["reason"] == "before-restore").unwrap();
    assert!(before["kept_as"].as_array().unwrap().contains(&"undo".into()), "{before}");
    site.knot(&format!(
        "backup restore dev --volume data --backup {}",
        before["id"].as_str().unwrap()
    ));
    assert_eq!(site.shell("dev", "cat data/db"), "lost\n");

    // The newest set has the rows, as an unused volume.
    let list: Value = serde_json::from_str(&site.knot("backup ls dev --json")).unwrap();
    let mut all = list["backups"].as_array().unwrap().iter();
    let set = all.find(|one| !one["set_aside"].is_null()).unwrap()["id"].as_str().unwrap();
    back_up(&site);
    site.knot(&format!("backup restore dev --backup {set} --new other"));
    assert_eq!(site.shell("other", "cat data/db; test ! -e src"), "rows\n");
    site.knot(&format!("backup restore dev data/db --backup {set}"));
    assert_eq!(site.shell("dev", "cat data/db"), "rows\n");
    assert!(
        site.refused(&format!("backup restore dev src/a --backup {set}")).contains("in none of")
    );

    assert!(site.knot(&format!("backup rm dev {set} --dry-run")).contains("deletes data-old-2"));
    site.knot("space stop dev");
    assert!(site.knot(&format!("backup rm dev {set} --yes")).starts_with("Deleted the files"));
}
