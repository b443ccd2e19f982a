//! The commands of a push, as a space sends them to the git gate, and the two inputs of its review: the git host's list
//! of refs, and the space's diff.

#[allow(dead_code)]
#[path = "../../../../knot-server/spaces/facts/src/secrets/git/commands.rs"]
mod commands;
#[allow(dead_code)]
#[path = "../../../../knot-server/spaces/facts/src/mask.rs"]
mod mask;
#[path = "../../../../knot-server/domain/rules/src/review/output.rs"]
mod output;
#[path = "../../../../knot-server/spaces/facts/src/secrets/git/refs.rs"]
mod refs;

use self::{commands::Push, mask::Mask, output::Output, refs::Reader};

/// The type of `knot-api`, which this crate does not compile.
#[derive(Debug, Default, PartialEq)]
struct ReviewChanges {
    base: Option<String>,
    diff: Option<String>,
    submodule_diff: String,
    notes: Vec<String>,
    problem: Option<String>,
}

pub fn seeds() -> Vec<Vec<u8>> {
    let pushes = [
        "@ @ refs/heads/bot/fix\0 report-status-v2 side-band-64k agent=git/2",
        "shallow @\n|@ @ refs/heads/bot/a\0report-status|@ @ refs/heads/bot/b\n",
        "@ @ refs/heads/bot/a\0push-options|@ @ refs/tags/v1",
    ];
    let encode = |push: &str| {
        let push = push.replace('@', &"a".repeat(40));
        let lines = push.split('|').map(|line| format!("{:04x}{line}", line.len() + 4));
        (lines.collect::<String>() + "0000PACK").into_bytes()
    };
    let list = "@ HEAD\0symref=HEAD:refs/heads/main\n|@ refs/heads/main\n|@ refs/tags/v1\n";
    let list = [b"001e# service=git-upload-pack\n0000".to_vec(), encode(list)].concat();
    let diff =
        "#base 0a\n#guessed\ndiff --git a/a b/a\n+hidden\n#note hidden\n#submodules\n+1\n+hid";
    pushes.map(encode).into_iter().chain([list, diff.as_bytes().to_vec()]).collect()
}

/// Returns the refs that a lenient git host would change.
fn refs_of(mut data: &[u8]) -> Vec<&str> {
    let mut refs = Vec::new();
    loop {
        let length = usize::from_str_radix(str::from_utf8(&data[..4]).unwrap(), 16).unwrap();
        if length == 0 {
            return refs;
        }
        for line in str::from_utf8(&data[4..length]).unwrap().lines() {
            refs.extend(line.split('\0').next().unwrap().splitn(3, ' ').nth(2));
        }
        data = &data[length..];
    }
}

pub fn check(data: &[u8]) {
    check_push(data);
    check_refs(data);
    check_diff(data);
}

fn check_refs(data: &[u8]) {
    let read = |size: usize| {
        let mut reader = Reader::default();
        let end = data.chunks(size).map(|part| reader.add(part)).find(|end| *end != Ok(false));
        (end, reader.found)
    };
    let whole = read(usize::MAX);
    assert_eq!(whole, read(7));
    // The commits become arguments of git.
    assert!(whole.1.commits.values().all(|id| commands::is_id(id)));
}

fn check_diff(data: &[u8]) {
    let mut mask = Mask::default();
    mask.add_whole("hidden");
    let read = |size: usize| {
        let mut output = Output::new(&mask);
        let end = data.chunks(size).try_for_each(|part| output.add(part));
        output.finish(end.map_err(str::to_owned))
    };
    let whole = read(usize::MAX);
    assert_eq!(whole, read(7));
    assert!(whole.base.iter().all(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit())));
    let mut texts = whole.diff.iter().chain([&whole.submodule_diff]).chain(&whole.notes);
    assert!(texts.all(|text| !text.contains("hidden")), "{whole:?}");
}

fn check_push(data: &[u8]) {
    let Ok(Some(push)) = Push::parse(data) else { return };
    // The result does not depend on how the bytes arrive.
    let early = Push::parse(&data[..data.len() / 2]).expect("the beginning of a valid push");
    assert!(early.is_none_or(|early| early == push));
    let refs = refs_of(data);
    assert_eq!(refs, Vec::from_iter(push.commands.iter().map(|one| one.name.as_str())));
    if push.obstacle(&["bot/*".to_owned()]).is_none() {
        assert!(
            refs.iter().all(|name| name.starts_with("refs/heads/bot/") && !name.contains(".."))
        );
    }
    let refused = vec![Some(Err("knot: no".to_owned())); refs.len()];
    assert_eq!(push.verdicts(push.rejection("no").as_bytes()), refused);
    assert_eq!(push.verdicts(data).len(), refs.len());
}
