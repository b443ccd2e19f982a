//! Work that `git status` and `git stash list` do not show.

use super::{Image, Space, count};

/// The repository: three commits, and a branch that leaves before the last one.
const APP: &str = r#"git checkout -qb main; ln -s file link; mkdir in; echo text >in/other
    for n in 1 2; do echo $n >file; git add .; git commit -qm $n; done
    git checkout -qb side; echo side >file; git commit -qam side; git checkout -q main; echo 3 >file"#;

/// Scripts, each with the uncommitted files, unpushed commits, stashes and unfinished operations after it.
const STEPS: &[(&str, [u16; 4])] = &[
    (
        "echo edit >in/other; GIT_SEQUENCE_EDITOR='sed -i s/^pick/edit/' git rebase -i --autostash HEAD~2",
        [0, 0, 1, 1],
    ),
    ("git rebase --abort; git merge --autostash --no-commit -s ours origin/side", [0, 0, 1, 1]),
    ("git merge --abort; git checkout .; git cherry-pick HEAD || true", [0, 0, 0, 1]),
    ("git cherry-pick --abort; git format-patch -1 --stdout | git am || true", [0, 0, 0, 1]),
    ("git am --abort; git bisect start", [0, 0, 0, 1]),
    (
        "git bisect reset; git worktree add --detach ../two; git -C ../two revert -n HEAD",
        [1, 0, 0, 1],
    ),
    ("git worktree remove -f ../two; git update-index --skip-worktree file link", [0, 0, 0, 0]),
    ("git update-index --assume-unchanged in/other; echo edit >file", [1, 0, 0, 0]),
    ("ln -sf elsewhere link; echo edit >in/other", [3, 0, 0, 0]),
    ("rm file link in/other", [1, 0, 0, 0]),
    ("echo text >in/other", [0, 0, 0, 0]),
    ("git init inner; git -C inner commit --allow-empty -m own; git add inner", [1, 1, 0, 0]),
];

#[tokio::test]
async fn work_that_git_hides_is_counted_and_a_lost_repository_is_unknown() {
    let Some(space) = Space::new().await else { return };
    space.host.create("app", APP);
    let running = space.run(Image::WithLfs).await;
    for (script, expected) in STEPS {
        space.sh(script);
        let work = count(&running.link).await.unwrap();
        let found = [work.uncommitted, work.unpushed, work.stashed, work.unfinished];
        assert_eq!(found, *expected, "{script}");
    }
    space.sh("rm -rf .git; git init ..; echo '*' >../.gitignore");
    assert_eq!(
        count(&running.link).await,
        None,
        "the repository around it says nothing about these files"
    );
}
