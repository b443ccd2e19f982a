//! Passes the answer of a sign-in page to the program that waits on `localhost`, which the user's browser cannot reach.
//!
//! The command sends the request itself, and only to loopback. So it can do no more than the program that runs it.

use std::{
    io::{self, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    time::{Duration, Instant},
};

use super::{link::Link, messages::Outcome};

/// How long a connection may take, and then the reply. Many programs fetch their token before they reply.
const TIME_LIMIT: Duration = Duration::from_secs(30);
/// How long the page after the headers may take. Some programs fail if nobody reads it.
const PAGE_LIMIT: Duration = Duration::from_secs(1);
/// Maximum number of bytes to read of a reply.
const MAX_REPLY: usize = 1 << 20;
/// Maximum number of redirects to follow.
const MAX_REDIRECTS: usize = 5;

pub(super) fn deliver(address: &str) -> Outcome {
    let link = Link::parse(address)?;
    if !link.is_plain() || link.own_addresses().is_empty() {
        return Err("invalid address: expected http://localhost:PORT/…, as your browser shows it after the sign-in".to_owned());
    }
    let port = link.server.port;
    let failed = |why: String| {
        format!(
            "cannot deliver the address to port {port} of the space: {why}; start the sign-in again"
        )
    };
    let mut head = get(&link).map_err(|error| {
        failed(match error.kind() {
            io::ErrorKind::ConnectionRefused => "no program waits there".to_owned(),
            io::ErrorKind::WouldBlock => "the program does not reply".to_owned(),
            _ => error.to_string(),
        })
    })?;
    match head.split(' ').nth(1).and_then(|status| status.parse::<u16>().ok()) {
        Some(..400) => {}
        Some(status) => return Err(failed(format!("the program replied with status {status}"))),
        None => return Err(failed("the program sent no HTTP reply".to_owned())),
    }
    // Some programs end only after the browser has followed to their last page.
    for _ in 0..MAX_REDIRECTS {
        let Some(Ok(next)) = link.redirect(&head).map(|next| get(&next)) else { break };
        head = next;
    }
    Ok(format!("The program on port {port} has received the address."))
}

/// Returns the status line and the headers of the reply.
fn get(link: &Link) -> io::Result<String> {
    let connect =
        |ip| TcpStream::connect_timeout(&SocketAddr::new(ip, link.server.port), TIME_LIMIT);
    let connected = link.own_addresses().into_iter().find_map(|ip| connect(ip).ok());
    let mut stream = connected.ok_or(io::ErrorKind::ConnectionRefused)?;
    let (target, host) = (link.target(), &link.authority);
    let request = format!("GET {target} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    stream.set_write_timeout(Some(TIME_LIMIT))?;
    stream.write_all(request.as_bytes())?;
    let mut reply = Vec::new();
    let has_head = |reply: &[u8]| reply.windows(4).any(|bytes| bytes == b"\r\n\r\n");
    read_until(&mut stream, &mut reply, TIME_LIMIT, has_head)?;
    read_until(&mut stream, &mut reply, PAGE_LIMIT, |_| false).ok();
    Ok(String::from_utf8_lossy(&reply).split("\r\n\r\n").next().unwrap_or_default().to_owned())
}

fn read_until(
    stream: &mut TcpStream,
    reply: &mut Vec<u8>,
    limit: Duration,
    is_enough: impl Fn(&[u8]) -> bool,
) -> io::Result<()> {
    let (began, mut chunk) = (Instant::now(), [0; 16 << 10]);
    while reply.len() < MAX_REPLY && !is_enough(reply) {
        let left = limit.checked_sub(began.elapsed()).filter(|left| !left.is_zero());
        stream.set_read_timeout(Some(left.ok_or(io::ErrorKind::WouldBlock)?))?;
        match stream.read(&mut chunk)? {
            0 => break,
            count => reply.extend(chunk.iter().take(count)),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead as _, BufReader},
        net::TcpListener,
        thread,
    };

    use super::*;

    /// Delivers to a program that sends these replies. Returns the outcome and its requests.
    fn deliver_to(replies: &'static [&'static str]) -> (Outcome, Vec<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let program = thread::spawn(move || {
            let serve = |reply: &&str| {
                let (stream, _) = listener.accept().unwrap();
                let lines = BufReader::new(&stream).lines().map(Result::unwrap);
                let request: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
                (&stream).write_all(format!("HTTP/1.1 {reply}\r\n\r\n").as_bytes()).unwrap();
                assert_eq!(request[1], format!("Host: localhost:{port}"));
                request[0].clone()
            };
            replies.iter().map(serve).collect::<Vec<_>>()
        });
        (deliver(&format!("http://localhost:{port}/back?code=a%2Fb#c")), program.join().unwrap())
    }

    #[test]
    fn the_program_gets_the_answer_and_the_request_for_its_last_page() {
        let (outcome, requests) = deliver_to(&["302 Found\r\nLocation: /done", "200 OK"]);
        assert!(outcome.is_ok(), "{outcome:?}");
        assert_eq!(requests, ["GET /back?code=a%2Fb HTTP/1.1", "GET /done HTTP/1.1"]);
    }

    #[test]
    fn a_refusal_is_a_failure() {
        let why = deliver_to(&["400 Bad Request"]).0.unwrap_err();
        assert!(why.contains("status 400"), "{why}");
    }
}
