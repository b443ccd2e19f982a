//! Converts the conversation that git has over SSH into the requests of gitprotocol-http(5).

use std::{
    collections::BTreeSet,
    io::{self, Read, Write},
};

use super::http::Client;

/// The packet that ends a list.
const FLUSH: &[u8] = b"0000";
/// The packet that ends git's last list of commits, before version 2 of the protocol.
const DONE: &[u8] = b"0009done\n";
/// The packet that ends the answer to such a list.
const NAK: &[u8] = b"0008NAK\n";
/// Maximum size of one list of packets from git, in bytes.
const MAX_LIST: usize = 64 << 20;
/// Maximum size of the lists of commits that wait for one request, in bytes.
const MAX_ROUND: usize = 1 << 20;
/// Maximum number of common commits that each request repeats. Beyond it, the pack is only larger than needed.
const MAX_COMMON: usize = 50_000;

/// Plays the part of `git-upload-pack`. `path` is the repository's path at the gate.
pub(super) fn fetch(
    client: &mut Client,
    path: &str,
    wants_version_2: bool,
    input: &mut impl Read,
    output: &mut impl Write,
) -> io::Result<()> {
    let headers = if wants_version_2 { "Git-Protocol: version=2\r\n" } else { "" };
    let request = format!("GET {path}/info/refs?service=git-upload-pack");
    let mut refs = client.send(&request, headers, io::empty())?;
    let first = first_packet(&mut refs)?;
    io::copy(&mut first.as_slice().chain(refs), output)?;
    let request = format!("POST {path}/git-upload-pack");
    if !content(&first).starts_with(b"version 2") {
        return negotiate(client, &request, input, output);
    }
    while let Some(list) = read_list(input, &[FLUSH])? {
        io::copy(&mut client.send(&request, headers, list.concat().as_slice())?, output)?;
    }
    Ok(())
}

/// Serves a fetch in version 0 of the protocol.
///
/// Over SSH, git expects the host to remember the conversation. Over HTTP, each request must repeat the wanted and the
/// common commits, and each answer repeats the earlier ones.
fn negotiate(
    client: &mut Client,
    request: &str,
    input: &mut impl Read,
    output: &mut impl Write,
) -> io::Result<()> {
    let Some(wants) = read_list(input, &[FLUSH])? else { return Ok(()) };
    let is_deepening = wants.iter().any(|packet| content(packet).starts_with(b"deepen"));
    let wants = wants.concat();
    if is_deepening {
        io::copy(&mut client.send(request, "", wants.as_slice())?, output)?;
    }
    let (mut common, mut waiting, mut sent) =
        (BTreeSet::<String>::new(), Vec::<u8>::new(), 0_usize);
    while let Some(mut haves) = read_list(input, &[FLUSH, DONE])? {
        let end = haves.pop().unwrap_or_default();
        waiting.extend(haves.concat());
        // git names 32 commits at a time. The requests double in size, as those of git over HTTP do.
        if end == FLUSH && waiting.len() < sent.min(MAX_ROUND) {
            output.write_all(NAK)?;
            continue;
        }
        let known: String = common.iter().map(String::as_str).collect();
        let all = [wants.as_slice(), known.as_bytes(), waiting.as_slice(), end.as_slice()].concat();
        pass_on_news(&mut client.send(request, "", all.as_slice())?, &mut common, output)?;
        if end == DONE {
            break;
        }
        sent += waiting.len();
        waiting.clear();
    }
    Ok(())
}

/// Passes an answer on, without the packets that git has already got. Adds a packet to `common` for each common commit.
fn pass_on_news(
    answer: &mut impl Read,
    common: &mut BTreeSet<String>,
    output: &mut impl Write,
) -> io::Result<()> {
    loop {
        let packet = read_packet(answer)?;
        let line = String::from_utf8_lossy(content(&packet));
        let words = Vec::from_iter(line.split_whitespace());
        match words.as_slice() {
            [] | ["shallow" | "unshallow", _] => {}
            ["ACK", id, "common"] => {
                let have = format!("have {id}\n");
                let have = format!("{:04x}{have}", have.len() + FLUSH.len());
                if common.len() >= MAX_COMMON || common.insert(have) {
                    output.write_all(&packet)?;
                }
            }
            ["ACK", _, _] => output.write_all(&packet)?,
            _ => return io::copy(&mut packet.as_slice().chain(answer), output).map(drop),
        }
    }
}

/// Plays the part of `git-receive-pack`.
pub(super) fn push(
    client: &mut Client,
    path: &str,
    input: &mut impl Read,
    output: &mut impl Write,
) -> io::Result<()> {
    let request = format!("GET {path}/info/refs?service=git-receive-pack");
    let mut refs = client.send(&request, "", io::empty())?;
    let first = first_packet(&mut refs)?;
    io::copy(&mut first.as_slice().chain(refs), output)?;
    let Some(commands) = read_list(input, &[FLUSH])? else { return Ok(()) };
    let has_pack = commands.iter().any(|command| needs_pack(command));
    let commands = commands.concat();
    // git closes its output after a pack, and only then.
    let all = commands.as_slice().chain(input.take(if has_pack { u64::MAX } else { 0 }));
    io::copy(&mut client.send(&format!("POST {path}/git-receive-pack"), "", all)?, output).map(drop)
}

/// Reads the first packet of an advertisement, after the heading that only HTTP has.
fn first_packet(refs: &mut impl Read) -> io::Result<Vec<u8>> {
    let first = read_packet(refs)?;
    if !content(&first).starts_with(b"# service=") {
        return Ok(first);
    }
    read_packet(refs)?;
    read_packet(refs)
}

/// Returns whether a packet is a command `OLD NEW REF` that is not a deletion, which has only zeros for `NEW`.
fn needs_pack(packet: &[u8]) -> bool {
    let mut words = content(packet).split(|byte| *byte == b' ');
    let (Some(new), Some(_)) = (words.nth(1), words.next()) else { return false };
    new.iter().any(|digit| *digit != b'0')
}

/// Reads packets up to and including one of `ends`. Returns `None` if git has nothing more to say.
fn read_list(input: &mut impl Read, ends: &[&[u8]]) -> io::Result<Option<Vec<Vec<u8>>>> {
    let (mut list, mut size) = (Vec::new(), 0);
    while size < MAX_LIST {
        let packet = match read_packet(input) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            packet => packet?,
        };
        if list.is_empty() && packet == FLUSH {
            return Ok(None);
        }
        let is_end = ends.contains(&packet.as_slice());
        size += packet.len();
        list.push(packet);
        if is_end {
            return Ok(Some(list));
        }
    }
    Err(io::Error::other("git's request is too large for the git gate: name fewer refs"))
}

/// Reads one packet, with its length.
fn read_packet(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut digits = [0; 4];
    input.read_exact(&mut digits)?;
    let length = usize::from_str_radix(&String::from_utf8_lossy(&digits), 16);
    let length = length.map_err(|_| io::Error::other("invalid packet: expected git's protocol"))?;
    let mut rest = vec![0; length.saturating_sub(digits.len())];
    input.read_exact(&mut rest)?;
    Ok([digits.as_slice(), rest.as_slice()].concat())
}

fn content(packet: &[u8]) -> &[u8] {
    packet.get(FLUSH.len()..).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead as _, BufReader},
        net::{Shutdown, TcpListener, TcpStream},
        path::Path,
        process::{Command, Stdio},
        thread,
    };

    use super::*;

    const OK: &str = "HTTP/1.1 200 OK\r\n";

    /// Returns the result or the output for git, and what the gate has received on its one connection.
    fn talk(is_push: bool, input: &str, responses: String) -> (Result<String, String>, String) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = Client::new(listener.local_addr().unwrap());
        let gate = thread::spawn(move || {
            let mut stream = listener.accept().unwrap().0;
            stream.write_all(responses.as_bytes()).unwrap();
            stream.shutdown(Shutdown::Write).unwrap();
            io::read_to_string(stream).unwrap()
        });
        let mut output = Vec::new();
        let result = match is_push {
            true => push(&mut client, "/app", &mut input.as_bytes(), &mut output),
            false => fetch(&mut client, "/app", true, &mut input.as_bytes(), &mut output),
        };
        drop(client);
        let output = String::from_utf8(output).unwrap();
        (result.map(|()| output).map_err(|error| error.to_string()), gate.join().unwrap())
    }

    fn whole(body: &str) -> String {
        format!("{OK}content-length: {}\r\n\r\n{body}", body.len())
    }

    #[test]
    fn each_command_of_a_fetch_is_one_request() {
        let refs = whole("001e# service=git-upload-pack\n0000000eversion 2\n0000");
        let chunks = format!("{OK}transfer-encoding: chunked\r\n\r\n1\r\na\r\n2\r\nbc\r\n");
        let input = "0005x00010005y00000005z00000000";
        let (output, sent) = talk(false, input, format!("{refs}{chunks}0\r\n\r\n{}", whole("d")));
        assert_eq!(output.unwrap(), "000eversion 2\n0000abcd");
        assert_eq!(sent.matches("POST /app/git-upload-pack").count(), 2);
        assert!(sent.contains("\r\n\r\n0005x00010005y0000POST"), "{sent}");
        assert!(sent.ends_with("Content-Length: 9\r\n\r\n0005z0000"), "{sent}");

        let refusal = "HTTP/1.1 403 Forbidden\r\nConnection: close\r\n\r\nknot: no\n";
        for (responses, why) in [
            (refs + &chunks, "the connection to the git gate has failed"),
            (refusal.to_owned(), "no"),
        ] {
            assert!(talk(false, input, responses).0.unwrap_err().starts_with(why), "{why}");
        }
    }

    #[test]
    fn a_host_without_version_2_gets_the_state_in_each_request() {
        let (wants, shallow) = ("000bwant w\n000ddeepen 1\n0000", "000eshallow s\n0000");
        let (a, b, c, d) = ("000bhave a\n", "000bhave b\n", "000bhave c\n", "000bhave d\n");
        let (common, nak) = ("0011ACK a common\n", "0008NAK\n");
        let responses = whole("0008refs0000")
            + &whole(shallow)
            + &whole(&format!("{shallow}{common}{nak}"))
            + &whole(&format!("{shallow}{common}000aACK a\nPACK"));
        let input = format!("{wants}{a}{b}0000{c}0000{d}0009done\n");
        let (output, sent) = talk(false, &input, responses);
        assert_eq!(
            output.unwrap(),
            format!("0008refs0000{shallow}{common}{nak}{nak}000aACK a\nPACK")
        );
        assert_eq!(sent.matches("POST").count(), 3);
        assert!(sent.ends_with(&format!("\r\n\r\n{wants}{a}{c}{d}0009done\n")), "{sent}");
    }

    /// Serves the repository `host` as the gate does, with a new `git upload-pack` for each request. Returns their number.
    fn serve_as_gate(stream: TcpStream, host: &Path) -> usize {
        let (mut stream, mut count) = (BufReader::new(stream), 0);
        loop {
            let mut head = String::new();
            while stream.read_line(&mut head).unwrap() > 2 {}
            let Some((_, length)) = head.split_once("Content-Length: ") else { return count };
            let mut git = Command::new("git");
            git.args(["upload-pack", "--stateless-rpc"]);
            git.args(head.starts_with("GET").then_some("--advertise-refs")).arg(host);
            let mut git = git.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
            let mut request = (&mut stream).take(length.trim().parse().unwrap());
            io::copy(&mut request, git.stdin.as_mut().unwrap()).unwrap();
            let body = git.wait_with_output().unwrap().stdout;
            let head = format!("{OK}content-length: {}\r\n\r\n", body.len());
            stream.get_mut().write_all(&[head.into_bytes(), body].concat()).unwrap();
            count += 1;
        }
    }

    #[test]
    fn the_real_git_fetches_with_older_protocols() {
        let script = r#"commits() {
                for n in $(seq $3); do
                    printf 'commit refs/heads/%s\ncommitter a <a@git.example> %s +0000\ndata 0\n' $2 $(($4 + n))
                    [ $n != 1 ] || [ -z "$5" ] || echo "from $5"
                done | git -C $1 fast-import --quiet
            }
            git init -q --bare host; git -C host symbolic-ref HEAD refs/heads/main
            git clone -q $0 unrelated; commits host main 100 1000000000
            git clone -q $0 full; git -c protocol.version=1 clone -q --depth 2 $0 shallow
            commits unrelated own 500 1100000000; commits shallow own 100 1100000000 origin/main
            commits full own 3000 1100000000 origin/main; commits host main 3 1200000000 main^0
            fetch() { git -C "$@" -q; git -C $1 rev-list --count origin/main; }
            fetch full fetch; git -C full count-objects | cut -d, -f1; fetch unrelated fetch
            fetch shallow fetch; fetch shallow fetch --deepen=5; fetch shallow fetch --unshallow"#;
        let work = tempfile::tempdir().unwrap();
        let host = work.path().join("host");
        // Apart from its first packet, git's own protocol is the conversation that git has over SSH.
        let [daemon, gate] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let address = daemon.local_addr().unwrap();
        let most = thread::spawn(move || {
            let mut most = 0;
            loop {
                let git = daemon.accept().unwrap().0;
                if read_packet(&mut &git).is_err() {
                    return most;
                }
                let mut client = Client::new(gate.local_addr().unwrap());
                let space =
                    thread::spawn(move || fetch(&mut client, "/app", false, &mut &git, &mut &git));
                most = serve_as_gate(gate.accept().unwrap().0, &host).max(most);
                space.join().unwrap().unwrap();
            }
        });
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).arg(format!("git://{address}/app")).current_dir(work.path());
        shell.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).envs([
            ("GIT_CONFIG_NOSYSTEM", "1"),
            ("GIT_CONFIG_PARAMETERS", "'protocol.version=0'"),
        ]);
        let output = shell.output().unwrap();
        let counts = String::from_utf8_lossy(&output.stdout);
        assert_eq!(counts, "103\n3 objects\n103\n5\n10\n103\n", "{output:?}");
        drop(TcpStream::connect(address).unwrap());
        // One request for each list of 32 commits would be about 100.
        assert!(most.join().unwrap() <= 12);
    }

    #[test]
    fn a_push_waits_for_a_pack_only_if_it_has_one() {
        let responses = whole("001f# service=git-receive-pack\n00000008refs0000") + &whole("ok");
        let large = format!("000b0a 0b r0000{}", "x".repeat(1 << 20));
        for (input, end) in [
            ("000b0a 0b r0000PACK", "\r\n\r\n000b0a 0b r0000PACK"),
            ("000eshallow 0c000b0a 00 r0000more", "\r\n\r\n000eshallow 0c000b0a 00 r0000"),
            (large.as_str(), "\r\nf\r\nxxxxxxxxxxxxxxx\r\n0\r\n\r\n"),
        ] {
            let (output, sent) = talk(true, input, responses.clone());
            assert_eq!(output.unwrap(), "0008refs0000ok");
            assert!(sent.ends_with(end), "{end}");
        }
        assert!(!talk(true, "0000", whole("0008refs0000")).1.contains("POST"));
    }
}
