//! The refs that the addresses of pages lead to.

use std::fs;

use super::{Image, Space, assert_has};

/// The pull requests 1 to 4 have one branch, none, two, and only the default branch.
const APP: &str = r#"git checkout -qb main; mkdir src; echo main >src/file; git add .; git commit -qm main
    change() { echo "$1" >src/file; git commit -qam "$1"; git update-ref "refs/pull/$2/head" HEAD; }
    git checkout -qb fix/it; change fix 1; git tag -am tag v/1
    git checkout -q --detach; change fork 2
    change both 3; git branch one; git branch two
    git checkout -q main; git symbolic-ref refs/pull/4/head refs/heads/main; touch last"#;

#[tokio::test]
async fn a_page_opens_its_branch_with_an_upstream() {
    let Some(mut space) = Space::new().await else { return };
    space.host.create("app", APP);
    let (fix, detached) = ("## fix/it...origin/fix/it", "## HEAD (no branch)");
    for (reference, status, content) in [
        ("fix/it", fix, "fix"),
        ("fix/it/src/file", fix, "fix"),
        ("main/src", "## main...origin/main", "main"),
        ("v/1/src", detached, "fix"),
        ("refs/pull/1/head", fix, "fix"),
        ("refs/pull/2/head", detached, "fork"),
        ("refs/pull/3/head", detached, "both"),
        ("refs/pull/4/head", detached, "main"),
    ] {
        space.settings.checkout.as_mut().unwrap().reference = Some(reference.to_owned());
        assert_eq!(space.problems(Image::WithLfs).await, "", "{reference}");
        let found = space.sh("git status --porcelain --branch; cat src/file");
        assert_eq!(found, format!("{status}\n{content}\n"), "{reference}");
        fs::remove_dir_all(space.home.path().join("app")).unwrap();
    }
    space.settings.checkout.as_mut().unwrap().reference = Some("main/mistyped".to_owned());
    assert_has(&space.problems(Image::WithLfs).await, &["refs/heads/main/mistyped"]);
}
