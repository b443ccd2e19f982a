use std::os::unix::fs::symlink;

use tempfile::TempDir;

use super::*;

/// Returns a system with a volume at `/home/ada`, where `/home` is a link to a missing directory.
fn fixture(rights: Rights) -> (TempDir, Rescue) {
    let top = tempfile::tempdir().unwrap();
    let at = |path: &str| top.path().join(path);
    for file in
        ["system/etc/motd", "system/tmp/key", "system/.knot-boot", "volume/notes", "outside"]
    {
        fs::create_dir_all(at(file).parent().unwrap()).unwrap();
        fs::write(at(file), file).unwrap();
    }
    symlink("var/home", at("system/home")).unwrap();
    symlink(top.path(), at("volume/absolute")).unwrap();
    for (link, to) in
        [("up", "../outside"), ("motd", "/etc/motd"), ("key", "/tmp/key"), ("loop", "loop")]
    {
        symlink(to, at("volume").join(link)).unwrap();
    }
    let [system, volume] = [1, 2].map(Uuid::from_u128);
    let trees = [("/".to_owned(), system), ("/home/ada".to_owned(), volume)].into();
    let (home, readable) = (Some("/home/ada".to_owned()), [volume].into());
    let layout = Layout { trees, home, rights, readable };
    let rescue = Rescue::new(&layout, &[(system, at("system")), (volume, at("volume"))].into());
    (top, rescue.unwrap())
}

fn open(rescue: &mut Rescue, path: &'static str, flags: OpenFlags) -> Option<Bytes> {
    let request = Request::Open { path: path.into(), flags, attributes: Attributes::default() };
    let Response::Handle { handle } = rescue.answer(request).ok()? else { panic!() };
    Some(handle)
}

fn read(rescue: &mut Rescue, path: &'static str) -> Option<Bytes> {
    let read =
        Request::Read { handle: open(rescue, path, OpenFlags::READ)?, offset: 0, length: 99 };
    let Ok(Response::Data { data }) = rescue.answer(read) else { panic!() };
    Some(data)
}

#[test]
fn links_lead_where_they_do_in_the_space() {
    let (top, mut rescue) = fixture(Rights::All);
    for path in ["notes", "/home/ada/notes", "/../var/home/ada/notes"] {
        assert_eq!(read(&mut rescue, path).expect(path), "volume/notes");
    }
    assert_eq!(read(&mut rescue, "motd").unwrap(), "system/etc/motd");
    for path in ["up", "absolute/outside", "/../outside", "../outside", "loop"] {
        assert_eq!(read(&mut rescue, path), None, "{path}");
        open(&mut rescue, path, OpenFlags::WRITE | OpenFlags::TRUNCATE);
        rescue.answer(Request::Remove { path: path.into() }).ok();
    }
    assert_eq!(fs::read(top.path().join("outside")).unwrap(), b"outside");
}

#[test]
fn the_way_to_a_volume_is_listed() {
    let (_top, mut rescue) = fixture(Rights::All);
    for (path, name) in [("/", "var"), ("/", "etc"), ("/var", "home"), ("/home", "ada")] {
        let Ok(Response::Handle { handle }) = rescue.open_directory(path.as_bytes()) else {
            panic!()
        };
        let mut count = 0;
        while let Ok(Response::Names { names }) = rescue.list(&handle) {
            count += names.iter().filter(|one| one.name == name).count();
        }
        assert_eq!(count, 1, "{path}");
        rescue.answer(Request::Close { handle }).unwrap();
    }
}

#[test]
fn what_a_start_discards_can_only_be_deleted() {
    let (_top, mut rescue) = fixture(Rights::All);
    for path in ["/tmp/key", "key", "/.knot-boot"] {
        assert_eq!(read(&mut rescue, path), None, "{path}");
    }
    for from in ["/tmp", "/tmp/key"] {
        rescue.answer(Request::PosixRename { from: from.into(), to: "/new".into() }).unwrap_err();
    }
    rescue.answer(Request::Remove { path: "/tmp/key".into() }).unwrap();
}

#[test]
fn an_unknown_user_changes_only_volumes() {
    let (_top, mut rescue) = fixture(Rights::Volumes);
    assert!(read(&mut rescue, "motd").is_some());
    assert!(open(&mut rescue, "motd", OpenFlags::WRITE).is_none());
    rescue.answer(Request::Remove { path: "/etc/motd".into() }).unwrap_err();
    assert!(open(&mut rescue, "new", OpenFlags::WRITE | OpenFlags::CREATE).is_some());
}

#[test]
fn root_reads_for_a_user_only_inside_a_readable_tree() {
    let (_top, rescue) = fixture(Rights::All);
    let is_for_root = |path: &'static str, flags| {
        let attributes = Attributes::default();
        rescue.only_reads_readable(&Request::Open { path: path.into(), flags, attributes })
    };
    assert!(is_for_root("notes", OpenFlags::READ));
    assert!(!is_for_root("notes", OpenFlags::READ | OpenFlags::WRITE));
    for path in ["motd", "key", "up", "/etc/motd"] {
        assert!(!is_for_root(path, OpenFlags::READ), "{path}");
    }
    assert!(!rescue.only_reads_readable(&Request::Remove { path: "notes".into() }));
}
