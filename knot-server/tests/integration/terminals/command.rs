//! Tests of `knot space terminal` while the servers that it uses are killed.

use serde_json::json;

use crate::terminals::TEMPLATE;
use knot_test_support::{cluster::TestCluster, terminal_user::TerminalUser};

/// A shell command that returns all input, byte by byte.
const ECHO: &str = "stty raw -echo; printf 'rea''dy\\n'; exec cat\r";
/// Number of lines that are typed per round.
const LINES_PER_ROUND: usize = 250;

fn lines(round: usize) -> String {
    (round * LINES_PER_ROUND..(round + 1) * LINES_PER_ROUND).map(|n| format!("{n:06}\n")).collect()
}

/// Splits output into the window titles that its escape sequences set, and the remaining text.
fn without_titles(text: &str) -> (Vec<String>, String) {
    let (mut titles, mut rest) = (Vec::new(), text.replace("\x1b[22;2t", ""));
    while let Some(begin) = rest.find("\x1b]2;") {
        let end = begin + rest[begin..].find('\x07').unwrap();
        titles.push(rest[begin + 4..end].to_owned());
        rest.replace_range(begin..=end, "");
    }
    (titles, rest)
}

#[test]
#[ignore = "slow, often"]
fn space_terminal_fails_over_and_reports_it_in_the_window_title() {
    let mut cluster = TestCluster::start();
    cluster.apply(0, TEMPLATE);
    let space = cluster.create_running_space("dev", 2);
    (0..2).for_each(|n| cluster.wait_for_space(n, &space));
    let mut user = TerminalUser::at(cluster.client(0).args(["space", "terminal", "dev"]));
    user.types(ECHO);
    let output = user.sees("ready\n");
    let (_, mut output) = output.split_once("ready\n").map(|(a, b)| (a, b.to_owned())).unwrap();
    user.types(&lines(0));
    output.push_str(&user.sees(&format!("{:06}\n", LINES_PER_ROUND - 1)));

    // Kills each server once, so also the one that the client uses.
    for (round, n) in [(1, 0), (2, 1), (3, 2)] {
        cluster.kill(n);
        // The client may be disconnected at this moment.
        user.types(&lines(round));
        output.push_str(&user.sees(&format!("{:06}\n", (round + 1) * LINES_PER_ROUND - 1)));
        cluster.run(n);
    }

    let (titles, output) = without_titles(&output);
    let expected: String = (0..4).map(lines).collect();
    let difference =
        output.bytes().zip(expected.bytes()).position(|(output, expected)| output != expected);
    assert_eq!((difference, output.len()), (None, expected.len()), "{output:?}");
    let urls: Vec<_> = (0..3).map(|n| format!("http://{}", cluster.http(n))).collect();
    for title in &titles {
        let address = title.strip_prefix("dev continues through ").unwrap();
        assert!(urls.iter().any(|url| url == address), "{title}");
    }
    assert!(!titles.is_empty() && titles[0] != format!("dev continues through {}", urls[0]));

    user.types("\r~.");
    let end = user.sees("last connected through http://");
    assert!(
        end.contains("\x1b[23;2t") && end.contains("knot: the terminal of dev keeps running"),
        "{end}"
    );
    assert_eq!(user.child.wait().unwrap().code(), Some(0));
}

#[test]
fn a_new_terminal_starts_a_stopped_space_if_its_template_allows_it() {
    let cluster = TestCluster::start();
    for (name, starts) in [("lazy", true), ("strict", false)] {
        cluster.apply(0, &format!("name: {name}\nplatform: local\nstart_on_connect: {starts}\n"));
        cluster.post(0, "/spaces", json!({ "name": name, "template": name })).ok();
    }
    let desired = |space| cluster.get(0, &format!("/spaces/{space}")).ok()["desired"].clone();
    let mut rejected = TerminalUser::at(cluster.client(0).args(["space", "terminal", "strict"]));
    rejected.sees("knot space start strict");
    assert_eq!(rejected.child.wait().unwrap().code(), Some(125));
    assert_eq!(desired("strict"), "stopped");

    let mut user = TerminalUser::at(cluster.client(0).args(["space", "terminal", "lazy"]));
    user.sees("lazy: ");
    // The typed line does not contain `ready`, only the shell's output does.
    user.types("echo rea''dy\r");
    user.sees("ready\r\n");
    // Stopping the space ends the terminal, and the open client does not start the space again.
    cluster.stop_space(0, "lazy").ok();
    user.sees("the terminal of lazy ended");
    assert_eq!(user.child.wait().unwrap().code(), Some(125));
    assert_eq!(desired("lazy"), "stopped");
}
