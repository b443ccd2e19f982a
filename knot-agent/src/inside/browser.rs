//! The pages of `knot-browser` and `xdg-open`. A page is only offered: it opens when the user clicks.

use std::{
    env,
    fs::{self, File},
    io::{self, Write as _},
    iter::successors,
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use rustix::{fs::OFlags, process::getppid};

use super::{link::Link, messages::Outcome};
use crate::{
    editor::{BROWSER_VARIABLE, windows::Task},
    processes::Entry,
    program::own_commands::BROWSER,
    stop_warning::terminal_of,
};

pub(super) const HELP: &str = "Usage: knot-browser [--deliver] ADDRESS|FILE
       xdg-open ADDRESS|FILE

Offers to open an http or https address in your browser.
Opens a file, a directory or a file:// address in the editor.

  --deliver  Pass an address on localhost, at which a sign-in has ended, to the program that waits for it";
/// The number of the control sequence (OSC) with which the web terminal gets an address. Other terminals ignore it.
const SEQUENCE: u16 = 7770;
/// Maximum number of processes in which to look for a terminal.
const MAX_ANCESTORS: usize = 32;
/// How a sign-in page names the program that waits for its answer.
const OWN_HOSTS: [&str; 4] = ["localhost", "127.0.0.1", "[::1]", "%3A%3A1%5D"];

/// Offers a page where the user is. `in_editor` returns whether a window of the editor has taken a task.
pub(super) fn offer(address: &str, in_editor: impl Fn(Task) -> bool) -> Outcome {
    let link = Link::parse(address)?;
    let (url, notice) = (link.url(), notice(&link));
    let ask_editor = || in_editor(Task::Browse { url: url.clone() });
    let has_editor = env::var_os(BROWSER_VARIABLE).is_some();
    let show = |mut terminal: File| {
        let text = format!("\x1b]{SEQUENCE};{url}\x1b\\\r\n{}\r\n", notice.replace('\n', "\r\n"));
        terminal.write_all(text.as_bytes()).is_ok()
    };
    if (has_editor && ask_editor()) || terminal().is_some_and(show) {
        return Ok(String::new());
    }
    let is_discarded =
        fs::read_link("/proc/self/fd/2").is_ok_and(|to| to == Path::new("/dev/null"));
    let is_printed = writeln!(io::stderr(), "{notice}").is_ok() && !is_discarded;
    // After a failure, most programs print the address themselves.
    match (!has_editor && ask_editor()) || is_printed {
        true => Ok(String::new()),
        false => Err("cannot show the page: there is no terminal; open the editor".to_owned()),
    }
}

fn notice(link: &Link) -> String {
    let (url, port) = (link.url(), link.server.port);
    let advice = if !link.own_addresses().is_empty() {
        format!("\nknot: it is on port {port} of the space; `knot ports` shows that port's address")
    } else if OWN_HOSTS.iter().any(|host| link.target().contains(host)) {
        format!(
            "\nknot: if your browser then fails to load localhost, copy that address, and run \
             `{BROWSER} --deliver 'ADDRESS'` in the space"
        )
    } else {
        String::new()
    };
    format!("knot: a program asks you to open {url}{advice}")
}

/// Opens the terminal of this process or of its nearest ancestor. Many programs detach the browser from theirs.
fn terminal() -> Option<File> {
    let flags = OFlags::NOCTTY.bits().cast_signed();
    let open = |path: &str| File::options().write(true).custom_flags(flags).open(path).ok();
    open("/dev/tty").or_else(|| {
        let own = env::current_exe().ok()?;
        let ancestors = successors(getppid(), |id| Entry::read(*id)?.parent).take(MAX_ANCESTORS);
        // The agent's own terminal is that of an operator.
        let mut below_agent = ancestors.take_while(|id| {
            fs::read_link(format!("/proc/{id}/exe")).is_ok_and(|file| file != own)
        });
        let number = below_agent
            .find_map(|id| terminal_of(&fs::read_to_string(format!("/proc/{id}/stat")).ok()?))?;
        open(&format!("/dev/pts/{number}"))
    })
}
