//! Submodules, files in Git LFS and dotfiles over several starts, with the real git and `git-lfs`.

mod builder;
mod gate;
mod host;
mod refs;
mod work;

use std::{
    env, fs,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::PathBuf,
};

use knot_protocol::agent::{
    Answer, Launch, Startup,
    query::{Query, Work},
    workspace::{Checkout, DevContainer, Stage, Workspace, WorkspaceReport},
};
use knot_protocol::wire::{MAX_AGENT_FRAME, read_frame};
use tempfile::TempDir;

use self::host::{Host, sh};
use crate::fixture::{Agent, Link, Server, open, within};

const POINTER: &str = "version https://git-lfs";

/// The programs of an image.
#[derive(Clone, Copy)]
enum Image {
    WithLfs,
    WithoutLfs,
}

/// The files that a space keeps, and the host of its repository `app`.
struct Space {
    host: Host,
    home: TempDir,
    settings: Workspace,
}

/// A space that is ready. Its agent ends on drop.
struct Running {
    report: WorkspaceReport,
    link: Link,
    _parts: (Agent, Server),
}

fn program(name: &str) -> Option<PathBuf> {
    let mut files =
        ["/usr/local/bin", "/usr/bin", "/bin"].iter().map(|at| PathBuf::from(at).join(name));
    files.find(|file| file.exists())
}

impl Space {
    async fn new() -> Option<Self> {
        if program("git").and(program("git-lfs")).is_none() {
            assert!(env::var_os("CI").is_none(), "git or git-lfs is missing: CI must have them");
            eprintln!("SKIPPED: git or git-lfs is missing");
            return None;
        }
        let (host, home) = (Host::start().await, tempfile::tempdir().unwrap());
        fs::set_permissions(home.path(), fs::Permissions::from_mode(0o755)).unwrap();
        // `git submodule` is a script, which needs these.
        fs::create_dir(home.path().join("bin")).unwrap();
        for name in ["git", "sh", "sed", "basename", "uname"] {
            symlink(program(name).unwrap(), home.path().join("bin").join(name)).unwrap();
        }
        let (url, path) = (host.url("app"), "app".to_owned());
        let checkout = Some(Checkout { url, path, may_clone: true, reference: None });
        Some(Self { host, home, settings: Workspace { checkout, ..Workspace::default() } })
    }

    fn agent(&self, launch: Launch, image: Image) -> Agent {
        let home = self.home.path().to_str().unwrap();
        let path = match image {
            Image::WithLfs => "/usr/local/bin:/usr/bin:/bin".to_owned(),
            Image::WithoutLfs => format!("{home}/bin"),
        };
        let variables = [
            ("HOME", home),
            ("PATH", &path),
            ("GIT_CONFIG_SYSTEM", "/dev/null"),
            ("no_proxy", "*"),
        ];
        Agent::with_settings(launch, &variables)
    }

    /// Runs an agent until the space is ready, and leaves it running.
    async fn run(&self, image: Image) -> Running {
        let mut server = Server::start(1, "a");
        let workspace = Some(Box::new(self.settings.clone()));
        let launch =
            Launch { servers: vec![server.address.clone()], workspace, ..Launch::default() };
        let agent = self.agent(launch, image);
        let link = server.link().await;
        let report = link.report("the start", |report| report.startup != Startup::Running).await;
        Running { report: *report.workspace.unwrap(), link, _parts: (agent, server) }
    }

    /// Like [`Space::run`], but ends the agent, and returns its report.
    async fn start(&self, image: Image) -> WorkspaceReport {
        self.run(image).await.report
    }

    /// Starts the space, and returns its problems.
    async fn problems(&self, image: Image) -> String {
        self.start(image).await.problems.join("\n")
    }

    /// Runs a script in the checkout.
    #[track_caller]
    fn sh(&self, script: &str) -> String {
        sh(&self.home.path().join("app"), script)
    }
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "expected {parts:?} in: {text}");
}

#[tokio::test]
async fn large_files_are_fetched_once_also_in_nested_submodules() {
    let Some(space) = Space::new().await else { return };
    space.host.create("inner", "echo inner >c.bin");
    space.host.create("library", "echo library >b.bin; submodule inner");
    space.host.create("app", "echo app >a.bin; submodule library");
    assert_eq!(space.problems(Image::WithLfs).await, "");
    let all = "cat a.bin library/b.bin library/inner/c.bin; touch a.bin; git status --short";
    assert_eq!(space.sh(all), "app\nlibrary\ninner\n");

    let before = space.host.requests("/");
    let report = space.start(Image::WithLfs).await;
    assert_eq!((report.steps, report.problems, space.host.requests("/")), (vec![], vec![], before));
}

#[tokio::test]
async fn a_checkout_and_its_submodules_get_the_hooks_of_lfs_and_keep_their_own() {
    let Some(space) = Space::new().await else { return };
    space.host.create("library", "echo library >b.bin");
    space.host.create("app", "echo app >a.bin; submodule library");
    assert_eq!(space.problems(Image::WithLfs).await, "");
    for directory in [".git", ".git/modules/library"] {
        let hooks = space.sh(&format!("ls {directory}/hooks | grep -v sample"));
        assert_eq!(hooks, "post-checkout\npost-commit\npost-merge\npre-push\n");
    }
    space.sh("echo mine >.git/hooks/pre-push");
    assert_eq!(space.problems(Image::WithLfs).await, "");
    assert_eq!(space.sh("cat .git/hooks/pre-push"), "mine\n");
}

#[tokio::test]
async fn pointers_are_reported_until_an_image_has_the_program_and_changes_stay() {
    let Some(space) = Space::new().await else { return };
    let files = r#"mkdir in
        for name in a changed 'de, leted' removed in/removed; do echo "$name" >"$name.bin"; done"#;
    space.host.create("app", files);
    for _ in 0..2 {
        assert_has(
            &space.problems(Image::WithoutLfs).await,
            &["a.bin", "only pointers", "add git-lfs"],
        );
    }
    assert_has(&space.sh("cat a.bin"), &[POINTER]);

    space.sh("echo mine >changed.bin; rm 'de, leted.bin'; git rm -q removed.bin");
    assert_eq!(space.problems(Image::WithLfs).await, "");
    assert_eq!(space.sh("cat *.bin in/*.bin"), "a\nmine\nin/removed\n");
    assert_eq!(space.sh("git diff --cached --name-only"), "removed.bin\n");
}

#[tokio::test]
async fn a_failed_fetch_of_large_files_keeps_the_clone_and_is_repeated() {
    let Some(space) = Space::new().await else { return };
    space.host.create("app", "echo app >a.bin");
    let filter = "[filter \"lfs\"]\nclean = git-lfs clean -- %f\nprocess = git-lfs filter-process\nrequired\n";
    fs::write(space.home.path().join(".gitconfig"), filter).unwrap();
    space.host.hide(Some("/lfs/"));
    assert_has(&space.problems(Image::WithLfs).await, &["only pointers", "`git lfs pull`"]);
    space.host.hide(None);
    assert_eq!(space.problems(Image::WithLfs).await, "");
    assert_eq!(space.sh("cat a.bin"), "app\n");
    assert_has(&space.problems(Image::WithoutLfs).await, &["a.bin", "do not commit them"]);
}

#[tokio::test]
async fn what_the_repository_excludes_stays_a_pointer_without_a_notice() {
    let Some(space) = Space::new().await else { return };
    let files = "for name in a b c d; do echo $name >$name.bin; done
                 git config --file .lfsconfig lfs.fetchexclude b.bin,c.bin";
    space.host.create("app", files);
    space.start(Image::WithoutLfs).await;
    space.sh("rm d.bin");
    assert_eq!(space.problems(Image::WithLfs).await, "");
    assert_eq!(space.sh("cat a.bin; grep -l '^oid' *.bin; ls d.* || true"), "a\nb.bin\nc.bin\n");
}

#[tokio::test]
async fn failed_submodules_are_fetched_later_unless_the_user_has_decided_otherwise() {
    let Some(space) = Space::new().await else { return };
    for name in ["private-kept", "private-changed", "private-dropped", "private-nested"] {
        space.host.create(name, "echo theirs >file");
    }
    space.host.create("public", "submodule private-nested");
    let modules =
        "for name in private-kept private-changed private-dropped public; do submodule $name; done";
    space.host.create("app", modules);
    space.host.hide(Some("private"));
    for _ in 0..2 {
        let problems = space.problems(Image::WithoutLfs).await;
        assert_has(&problems, &["submodules are missing (private-kept, ", "and 1 more", "rebuild"]);
    }

    space.sh("echo mine >private-changed/file; git submodule -q deinit private-dropped");
    space.host.hide(None);
    assert_eq!(space.problems(Image::WithoutLfs).await, "");
    let files = "cat private-kept/file private-changed/file public/*/file; ls -A private-dropped";
    assert_eq!(space.sh(files), "theirs\nmine\ntheirs\n");

    space.sh("git submodule -q deinit private-kept");
    assert_eq!(space.start(Image::WithoutLfs).await.steps, []);
    assert_eq!(space.sh("ls -A private-kept"), "");
}

#[tokio::test]
async fn root_fetches_as_the_owner_of_the_checkout() {
    let Some(space) = Space::new().await else { return };
    if !rustix::process::geteuid().is_root() {
        return eprintln!("SKIPPED: only root can give a checkout away");
    }
    space.host.create("library", "echo library >b.bin");
    space.host.create("app", "echo app >a.bin; submodule library");
    space.host.hide(Some("library"));
    space.start(Image::WithoutLfs).await;
    space.sh("chown -R 4711:4712 .; chmod 711 ..");
    space.host.hide(None);
    assert_eq!(space.problems(Image::WithLfs).await, "");
    assert_eq!(
        space.sh("cat a.bin library/b.bin; find . ! -uid 4711 -o ! -gid 4712"),
        "app\nlibrary\n"
    );
}

#[tokio::test]
async fn the_script_of_dotfiles_runs_until_it_has_succeeded_in_a_home() {
    let Some(mut space) = Space::new().await else { return };
    space.host.create("app", "touch README");
    space.host.create("dotfiles", "echo 'echo run >>../app/log; test -e ../app/works' >install.sh");
    space.settings.dotfiles = Some(space.host.url("dotfiles"));
    // Each start is that of a new container, as after a rebuild.
    let container = DevContainer { is_new: true, wait_for: Stage::PostStart, ..Default::default() };
    space.settings.container = Some(container);
    assert_has(&space.problems(Image::WithLfs).await, &["dotfiles were not installed"]);
    space.sh("touch works");
    for _ in 0..2 {
        assert_eq!(space.problems(Image::WithLfs).await, "");
    }
    assert_eq!(space.sh("cat log"), "run\nrun\n");
}

#[tokio::test]
async fn no_new_file_lies_in_the_dotfiles_whichever_release_has_linked_them() {
    let Some(mut space) = Space::new().await else { return };
    space.host.create("app", "touch README");
    space.host.create(
        "dotfiles",
        "mkdir -p .ssh .config/git; echo 'Host x' >.ssh/config; touch .config/git/ignore
        echo known_hosts >.gitignore",
    );
    space.settings.dotfiles = Some(space.host.url("dotfiles"));
    let write = "mkdir .config/gh; echo token >.config/gh/hosts; echo host >.ssh/known_hosts";
    for links in
        ["", "rm -r .ssh .config; ln -s \"$PWD/dotfiles/.ssh\" \"$PWD/dotfiles/.config\" ."]
    {
        assert_eq!(space.problems(Image::WithLfs).await, "");
        sh(space.home.path(), &format!("{links}\n{write}"));
        assert_eq!(space.problems(Image::WithLfs).await, "");
        let look = "git -C dotfiles status --porcelain --ignored
            cat .ssh/config .ssh/known_hosts .config/gh/hosts";
        assert_eq!(sh(space.home.path(), look), "Host x\nhost\ntoken\n");
    }
}

#[tokio::test]
async fn removed_or_replaced_dotfiles_end_at_the_next_start_and_no_file_is_lost() {
    let Some(mut space) = Space::new().await else { return };
    space.host.create("app", "touch README");
    space
        .host
        .create("linked", "mkdir -p .config/tool; echo linked | tee .profile >.config/tool/rc");
    space
        .host
        .create("script", "echo script >rc; echo 'cd ..; sed -n p dotfiles/rc >ran' >install.sh");
    let home = space.home.path().to_owned();
    sh(&home, "echo own >.profile");
    let start = async |space: &mut Space, dotfiles: Option<&str>| {
        space.settings.dotfiles = dotfiles.map(|name| space.host.url(name));
        assert_eq!(space.problems(Image::WithLfs).await, "");
        sh(
            &home,
            "cat .profile; find .profile .config -type l; find . -maxdepth 1 -name 'dotfiles*' | sort",
        )
    };
    let linked = "linked\n.profile\n.config/tool/rc\n./dotfiles\n";
    assert_eq!(start(&mut space, Some("linked")).await, linked);
    // As release 0.4.0 leaves it.
    sh(&home, "rm dotfiles/.git/knot-source");
    assert_eq!(start(&mut space, Some("linked")).await, linked);
    sh(&home, "echo edited >>.profile");
    assert_eq!(start(&mut space, Some("script")).await, "own\n./dotfiles\n./dotfiles.removed\n");
    assert_eq!(sh(&home, "cat ran dotfiles.removed/.profile"), "script\nlinked\nedited\n");
    sh(&home, "ln -s ../dotfiles/rc .config/by-script");
    let removed = "./dotfiles.removed\n./dotfiles.removed-2\n";
    assert_eq!(start(&mut space, None).await, format!("own\n{removed}"));
    sh(&home, "git init -q dotfiles");
    assert_eq!(
        start(&mut space, None).await,
        format!("own\n./dotfiles\n{removed}"),
        "the user's own"
    );
}

#[tokio::test]
async fn the_work_in_all_worktrees_and_submodules_is_counted() {
    let Some(space) = Space::new().await else { return };
    space.host.create("inner", "echo text >file");
    space.host.create("library", "submodule inner");
    space.host.create("app", "echo ignored >.gitignore; submodule library");
    let running = space.run(Image::WithLfs).await;
    assert_eq!(work(&running.link).await, (0, 0, 0));
    // As if it were pinned to a tag, or had a shallow history.
    space.sh("cd library/inner; git remote remove origin; rm -f \"$(git rev-parse --git-path FETCH_HEAD)\"");
    assert_eq!(work(&running.link).await, (0, 0, 0));
    space.sh("for at in '../t wo' ignored/three ../gone; do
            git worktree add -q --detach \"$at\"; echo work >\"$at/new\"
        done
        rm -r ../gone; git -C ignored/three commit -q --allow-empty -m detached");
    assert_eq!(work(&running.link).await, (2, 1, 0));

    space.sh("git commit -q --allow-empty -m local; git fetch -q . HEAD");
    assert_eq!(work(&running.link).await, (2, 2, 0));

    space.sh("git config submodule.library.ignore all; cd library/inner
        git checkout -q -b side; git commit -q --allow-empty -m side; git checkout -q HEAD~
        echo more >>file; git stash -q; touch new");
    assert_eq!(work(&running.link).await, (3, 3, 1));
    space.sh("git -C library/inner fetch -q . side");
    assert_eq!(work(&running.link).await, (3, 3, 1));
}

/// Returns the numbers of uncommitted files, unpushed commits and stashes.
async fn work(link: &Link) -> (u16, u16, u16) {
    count(link).await.map(|work| (work.uncommitted, work.unpushed, work.stashed)).unwrap()
}

/// Returns the work; `None` if it is unknown.
async fn count(link: &Link) -> Option<Work> {
    let (_send, mut receive) = open(&link.connection, &Query::FreshWork.open()).await;
    let _: Option<Answer> =
        within("the answer", read_frame(&mut receive, MAX_AGENT_FRAME)).await.unwrap();
    let work: Option<Option<Work>> =
        within("the count", read_frame(&mut receive, MAX_AGENT_FRAME)).await.unwrap();
    work.unwrap()
}
