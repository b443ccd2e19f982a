//! Tests of the links to dotfiles.

use tempfile::TempDir;

use super::*;

/// A home directory. Each file contains the path at which it was created.
struct Home {
    directory: TempDir,
    mounts: BTreeSet<PathBuf>,
}

impl Home {
    fn with(files: &[&str]) -> Self {
        let home = Self { directory: tempfile::tempdir().unwrap(), mounts: BTreeSet::new() };
        files.iter().for_each(|file| home.write(file));
        home
    }

    fn path(&self, relative: &str) -> PathBuf {
        self.directory.path().canonicalize().unwrap().join(relative)
    }

    fn write(&self, file: &str) {
        fs::create_dir_all(self.path(file).parent().unwrap()).unwrap();
        fs::write(self.path(file), file).unwrap();
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap()
    }

    /// Links a directory, as earlier releases did.
    fn link_directory(&self, name: &str) {
        symlink(self.path("dotfiles").join(name), self.path(name)).unwrap();
    }

    fn link(&self, occasion: Occasion, tracked: Option<&[&str]>) -> Outcome {
        let tracked = tracked.map(|all| Tracked(all.iter().map(ToString::to_string).collect()));
        let places = (&*self.path("dotfiles"), &*self.path(""));
        let outcome = link(places, occasion, tracked.as_ref(), &self.mounts).unwrap();
        assert!(outcome.failures.is_empty(), "{outcome:?}");
        outcome
    }

    /// Returns all files and links below a directory. A link ends with `@`.
    fn list(&self, directory: &str) -> String {
        let entries = names(&self.path(directory)).unwrap().into_iter().map(|name| {
            let path = Path::new(directory).join(name).display().to_string();
            match self.path(&path).symlink_metadata().unwrap() {
                _ if path == "dotfiles" => String::new(),
                found if found.is_dir() => self.list(&path),
                found if found.is_symlink() => format!("{path}@ "),
                _ => format!("{path} "),
            }
        });
        entries.collect()
    }
}

#[test]
fn only_files_are_linked_whichever_directories_exist() {
    for existing in [&[][..], &[".local"], &[".local/share/editor", ".ssh"]] {
        let home = Home::with(&[
            "dotfiles/.git/HEAD",
            "dotfiles/.github/workflow",
            "dotfiles/.local/share/editor/User/settings",
            "dotfiles/.ssh/config",
            "dotfiles/README",
            "dotfiles/vim/.git",
            "dotfiles/vim/colours",
        ]);
        symlink("vim", home.path("dotfiles/.vim")).unwrap();
        symlink("..", home.path("dotfiles/vim/circle")).unwrap();
        existing.iter().for_each(|one| fs::create_dir_all(home.path(one)).unwrap());
        for occasion in [Occasion::Clone, Occasion::Rebuild, Occasion::Start] {
            home.link(occasion, None);
            let expected = ".local/share/editor/User/settings@ .ssh/config@ .vim/colours@ ";
            assert_eq!(home.list(""), expected, "{existing:?}");
        }
        assert_eq!(home.read(".vim/colours"), "dotfiles/vim/colours");
    }
}

#[test]
fn files_give_way_to_a_clone_but_not_to_a_start() {
    let home = Home::with(&[".bashrc", ".config/a", "dotfiles/.bashrc", "dotfiles/.config/a"]);
    home.link(Occasion::Clone, None);
    assert_eq!(
        [".bashrc", ".bashrc.before-dotfiles", ".config/a", ".config/a.before-dotfiles"]
            .map(|file| home.read(file)),
        ["dotfiles/.bashrc", ".bashrc", "dotfiles/.config/a", ".config/a"]
    );
    // As after `git pull`.
    for file in [".config/b", "dotfiles/.config/b", "dotfiles/.config/c/d", "dotfiles/.vimrc"] {
        home.write(file);
    }
    assert_eq!(home.link(Occasion::Start, None).kept, [home.path(".config/b")]);
    assert_eq!(home.read(".config/c/d"), "dotfiles/.config/c/d");
    assert!(!exists(&home.path(".vimrc")));
    home.link(Occasion::Rebuild, None);
    assert_eq!(
        [".config/b", ".vimrc"].map(|file| home.read(file)),
        [".config/b", "dotfiles/.vimrc"]
    );
}

const TRACKED: &[&str] = &[".config/git/ignore", ".config/plugin", ".ssh/config"];

/// Returns a home directory in which programs have written through the links of an earlier release.
fn linked_home() -> Home {
    let home = Home::with(&[
        ".config/own",
        "dotfiles/.config/git/ignore",
        "dotfiles/.config/plugin/in-submodule",
        "dotfiles/.ssh/config",
    ]);
    for directory in [".config/git", ".config/plugin", ".ssh"] {
        home.link_directory(directory);
    }
    for file in [".config/git/credentials", ".ssh/config.d/.git/HEAD", ".ssh/id"] {
        home.write(file);
    }
    home
}

#[test]
fn a_linked_directory_becomes_real_and_takes_the_untracked_files() {
    let home = linked_home();
    let before = home.list("");
    assert_eq!(home.link(Occasion::Start, None).old_links.len(), 3);
    assert_eq!(home.list(""), before, "without git, nothing moves");
    assert_eq!(home.link(Occasion::Start, Some(TRACKED)).moved.len(), 3);
    assert_eq!(
        home.list(""),
        ".config/git/credentials .config/git/ignore@ .config/own .config/plugin/in-submodule@ \
         .ssh/config@ .ssh/config.d/.git/HEAD .ssh/id "
    );
    assert_eq!(home.list("dotfiles/.ssh"), "dotfiles/.ssh/config ");
    assert_eq!(home.path(".ssh").metadata().unwrap().mode() & 0o777, 0o700);
    // A file that the user adds to the checkout later belongs there.
    home.write("dotfiles/.ssh/new");
    assert!(home.link(Occasion::Start, Some(TRACKED)).moved.is_empty());
    assert!(home.path(".ssh/new").is_symlink());
}

#[test]
fn an_interrupted_replacement_continues_and_loses_no_file() {
    let steps: [fn(&Home); 5] = [
        |home| fs::rename(home.path(".ssh"), home.path(".ssh.knot-old-link")).unwrap(),
        |home| fs::create_dir(home.path(".ssh")).unwrap(),
        |home| symlink(home.path("dotfiles/.ssh/config"), home.path(".ssh/config")).unwrap(),
        |home| fs::create_dir(home.path(".ssh/config.d")).unwrap(),
        |home| fs::rename(home.path("dotfiles/.ssh/id"), home.path(".ssh/id")).unwrap(),
    ];
    let complete = linked_home();
    complete.link(Occasion::Start, Some(TRACKED));
    for done in 1..=steps.len() {
        let home = linked_home();
        steps[..done].iter().for_each(|step| step(&home));
        assert!(home.link(Occasion::Start, None).old_links.contains(&home.path(".ssh")));
        home.link(Occasion::Start, Some(TRACKED));
        assert_eq!(home.list(""), complete.list(""), "{done}");
    }
    let home = linked_home();
    steps[..2].iter().for_each(|step| step(&home));
    fs::write(home.path(".ssh/id"), "newer").unwrap();
    home.link(Occasion::Start, Some(TRACKED));
    assert_eq!(
        [".ssh/id", ".ssh/id.before-dotfiles"].map(|file| home.read(file)),
        ["newer", ".ssh/id"]
    );
}

#[test]
fn the_files_of_a_mount_stay_in_it() {
    let mut home = linked_home();
    home.write(".ssh/cache/volume/file");
    home.write(".ssh/cache/other");
    home.mounts.insert(home.path("dotfiles/.ssh/cache/volume"));
    for _ in 0..2 {
        home.link(Occasion::Start, Some(TRACKED));
        assert_eq!(home.list(".ssh/cache"), ".ssh/cache/other .ssh/cache/volume@ ");
    }
    assert_eq!(home.read("dotfiles/.ssh/cache/volume/file"), ".ssh/cache/volume/file");
}

#[test]
fn files_leave_a_checkout_on_another_file_system() {
    let (home, other) = (Home::with(&[]), tempfile::tempdir_in("/dev/shm").unwrap());
    symlink(other.path(), home.path("dotfiles")).unwrap();
    home.write("dotfiles/.ssh/config");
    home.link_directory(".ssh");
    home.write(".ssh/keys/id");
    symlink("id", home.path(".ssh/keys/default")).unwrap();
    home.link(Occasion::Start, Some(TRACKED));
    assert_eq!(home.list(""), ".ssh/config@ .ssh/keys/default@ .ssh/keys/id ");
    assert_eq!(home.read(".ssh/keys/default"), ".ssh/keys/id");
    assert!(!exists(&other.path().join(".ssh/keys")));
}
