//! Converts the conversation that git has over SSH into the requests of gitprotocol-http(5).

use std::io::{self, Read, Write};

use super::http::Client;

/// Only version 2 of the protocol needs no state between the requests of a fetch.
pub(super) const NEEDS_VERSION_2: &str = "cannot fetch from an SSH address: the git gate needs version 2 \
    of git's protocol for that; set `protocol.version` to 2, or use the HTTPS address";
/// The packet that ends a list.
const FLUSH: &[u8] = b"0000";
/// Maximum size of one list of packets from git, in bytes.
const MAX_LIST: usize = 64 << 20;

/// Plays the part of `git-upload-pack`. `path` is the repository's path at the gate.
pub(super) fn fetch(
    client: &mut Client,
    path: &str,
    input: &mut impl Read,
    output: &mut impl Write,
) -> io::Result<()> {
    let headers = "Git-Protocol: version=2\r\n";
    let request = format!("GET {path}/info/refs?service=git-upload-pack");
    let mut refs = client.send(&request, headers, io::empty())?;
    let first = first_packet(&mut refs)?;
    if !content(&first).starts_with(b"version 2") {
        return Err(io::Error::other(NEEDS_VERSION_2));
    }
    io::copy(&mut first.as_slice().chain(refs), output)?;
    let request = format!("POST {path}/git-upload-pack");
    while let Some((list, _)) = read_list(input)? {
        io::copy(&mut client.send(&request, headers, list.as_slice())?, output)?;
    }
    Ok(())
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
    let Some((commands, has_pack)) = read_list(input)? else { return Ok(()) };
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

/// Reads packets up to a flush. Returns them, and whether one has the form of a command that needs a pack. Returns
/// `None` if git has nothing more to say.
fn read_list(input: &mut impl Read) -> io::Result<Option<(Vec<u8>, bool)>> {
    let (mut list, mut has_pack) = (Vec::new(), false);
    while list.len() < MAX_LIST {
        let packet = match read_packet(input) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            packet => packet?,
        };
        list.extend_from_slice(&packet);
        if packet == FLUSH {
            return Ok((list != FLUSH).then_some((list, has_pack)));
        }
        // A command is `OLD NEW REF`, and a deletion has only zeros for `NEW`.
        let mut words = content(&packet).split(|byte| *byte == b' ');
        if let (Some(new), Some(_)) = (words.nth(1), words.next()) {
            has_pack |= new.iter().any(|digit| *digit != b'0');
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
        net::{Shutdown, TcpListener},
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
            false => fetch(&mut client, "/app", &mut input.as_bytes(), &mut output),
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
            (whole("0008refs0000"), NEEDS_VERSION_2),
            (refusal.to_owned(), "no"),
        ] {
            assert!(talk(false, input, responses).0.unwrap_err().starts_with(why), "{why}");
        }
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
