//! The commands of a push, as a space sends them to the git gate.

#[allow(dead_code)]
#[path = "../../../../knot-server/spaces/facts/src/secrets/git/commands.rs"]
mod commands;

use self::commands::Push;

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
    pushes.map(encode).into()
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
