//! Requests that other clients than OpenSSH's send, such as `sshfs` and editors.

use bytes::Bytes;
use knot_protocol::sftp::{Attributes, OpenFlags, Request, Response, VERSION, pack, read_packet};
use tokio::io::AsyncWriteExt as _;

use super::{Bench, Side, difference, with_bench};
use crate::fixture::within;

/// Both servers number their handles from 0.
fn handle(number: u32) -> Bytes {
    pack([number])
}

fn requests() -> Vec<Request> {
    use Request::*;
    let none = Attributes::default();
    let open = |path: &'static str, flags| Open { path: path.into(), flags, attributes: none };
    let read = |n, offset, length| Read { handle: handle(n), offset, length };
    let write = |n, offset| Write { handle: handle(n), offset, data: "new".into() };
    let copy = |from, length, to| CopyData {
        from: handle(from),
        from_offset: 1,
        length,
        to: handle(to),
        to_offset: 20,
    };
    let all = Attributes {
        size: Some(2),
        owner: Some((u32::MAX, u32::MAX)),
        mode: Some(0o100_640),
        times: Some((5, 6)),
    };
    let create = OpenFlags::WRITE | OpenFlags::CREATE;
    let mut requests = vec![
        open("a", OpenFlags::READ),
        open("b", OpenFlags::READ | OpenFlags::WRITE),
        open("dir/c", OpenFlags::WRITE | OpenFlags::APPEND),
        open("odd/a b", OpenFlags::WRITE | OpenFlags::APPEND | OpenFlags::TRUNCATE),
        open("created", OpenFlags::READ | OpenFlags::CREATE),
        open("dir", OpenFlags::READ),
        Opendir { path: "dir".into() },
        open("dangling", create | OpenFlags::EXCLUSIVE),
        open("", create),
        open("dir", create),
        Opendir { path: "fifo".into() },
        read(0, 1, 2),
        read(0, 2, u32::MAX),
        read(0, 4, 1),
        read(0, 0, 0),
        read(0, u64::MAX, 1),
        write(1, 10),
        copy(0, 2, 1),
        copy(0, 0, 2),
        copy(1, 0, 1),
        Fsetstat { handle: handle(4), attributes: all },
        Fstat { handle: handle(4) },
        Setstat { path: "odd/new\nline".into(), attributes: all },
        // The change of the size fails, and the others succeed.
        Setstat { path: "empty".into(), attributes: all },
        Lsetstat { path: "link".into(), attributes: all },
        Lsetstat { path: "link".into(), attributes: Attributes { size: None, ..all } },
        Mkdir { path: "open".into(), attributes: Attributes { mode: Some(0o1777), ..none } },
        HomeDirectory { user: "no-such-user".into() },
        UsersAndGroups { users: pack([0_u32, 1, 54_321]), groups: pack([54_321_u32, 2]) },
    ];
    // Handles of a read-only file, an appending one, two kinds of directories, and nothing.
    for n in [0, 2, 5, 6, 99] {
        requests.extend([read(n, 0, 1), write(n, 0), Fsync { handle: handle(n) }]);
    }
    requests.extend([Readdir { handle: handle(0) }, Fstat { handle: handle(6) }]);
    requests.extend([0, 0, 6].map(|n| Close { handle: handle(n) }));
    for path in
        ["", "link", "dangling", "loop", "no", "no/", "a/", "a/b", "dirlink/..", "~", "~bin"]
    {
        let path = Bytes::from(path);
        requests.extend([
            Realpath { path: path.clone() },
            ExpandPath { path: path.clone() },
            Readlink { path },
        ]);
    }
    requests.extend([Stat { path: "".into() }, Lstat { path: "a/".into() }]);
    requests
}

/// Returns each request with its response, and then all files.
async fn exchange(bench: &Bench, side: Side) -> Vec<String> {
    let (mut reader, mut writer) = bench.connect(side).await;
    let mut lines = Vec::new();
    for (request, id) in [Request::Init].into_iter().chain(requests()).zip(VERSION..) {
        writer.write_all(&request.encode(id)).await.unwrap();
        let packet = within("a response", read_packet(&mut reader)).await.unwrap();
        lines.push(match Response::decode(packet).unwrap() {
            // The agent's messages name the cause, where OpenSSH only says "Failure".
            (id, Some(Response::Status { status })) => {
                format!("{request:?}: {id} {:?}", status.code)
            }
            other => format!("{request:?}: {other:?}"),
        });
    }
    lines.extend(bench.files());
    lines
}

#[test]
fn single_requests_get_the_same_from_both_servers() {
    with_bench(async |bench: &Bench| {
        let openssh = exchange(bench, Side::OpenSsh).await;
        let built_in = exchange(bench, Side::BuiltIn).await;
        assert!(openssh == built_in, "{}", difference(&openssh, &built_in));
    });
}
