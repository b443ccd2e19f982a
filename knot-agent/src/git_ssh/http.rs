//! A client for the git gate, on the agent's port. The agent and the gate limit how long a connection lasts.

use std::{
    io::{self, BufRead as _, BufReader, Read, Write as _},
    net::{SocketAddr, TcpStream},
    time::{Duration, Instant},
};

/// How long after its last request a connection is used again. The gate closes an idle one after 30 s.
const MAX_IDLE: Duration = Duration::from_secs(20);
/// The size of a chunk, in bytes. A smaller request states its length, as those of git do.
const CHUNK_SIZE: usize = 1 << 20;
/// Maximum size of a line in the head of a response, and of a refusal, in bytes.
const MAX_TEXT: u64 = 8 << 10;

/// Sends one request after the other. They share a connection, which saves the git host a request for each.
pub(super) struct Client {
    gate: SocketAddr,
    connection: Option<(BufReader<TcpStream>, Instant)>,
}

/// The body of a response. The caller must read it to its end before the next request.
pub(super) struct Body<'a> {
    stream: &'a mut BufReader<TcpStream>,
    /// The rest of the body or of its current chunk, in bytes.
    left: u64,
    has_more_chunks: bool,
}

impl Client {
    pub(super) fn new(gate: SocketAddr) -> Self {
        Self { gate, connection: None }
    }

    /// Sends a request such as `GET /path`. A refusal is an error with the gate's message.
    pub(super) fn send(
        &mut self,
        request: &str,
        headers: &str,
        content: impl Read,
    ) -> io::Result<Body<'_>> {
        let head = format!("{request} HTTP/1.1\r\nHost: {}\r\n{headers}", self.gate);
        let stream = match self.connection.take().filter(|(_, used)| used.elapsed() < MAX_IDLE) {
            Some((stream, _)) => stream,
            None => BufReader::new(TcpStream::connect(self.gate).map_err(broken)?),
        };
        let (stream, _) = self.connection.insert((stream, Instant::now()));
        stream.get_ref().set_nodelay(true)?;
        write_request(stream.get_mut(), &head, content).map_err(broken)?;
        let (is_success, mut body) = read_head(stream).map_err(broken)?;
        if is_success {
            return Ok(body);
        }
        // The agent's own refusals end with their connection.
        let mut text = Vec::new();
        let _ = (&mut body).take(MAX_TEXT).read_to_end(&mut text);
        Err(io::Error::other(String::from_utf8_lossy(&text).trim().trim_start_matches("knot: ")))
    }
}

fn write_request(stream: &mut TcpStream, head: &str, mut content: impl Read) -> io::Result<()> {
    let mut next = || {
        let mut chunk = Vec::new();
        (&mut content).take(CHUNK_SIZE as u64).read_to_end(&mut chunk).map(|_| chunk)
    };
    let mut chunk = next()?;
    if chunk.len() < CHUNK_SIZE {
        let head = format!("{head}Content-Length: {}\r\n\r\n", chunk.len());
        return stream.write_all(&[head.as_bytes(), chunk.as_slice()].concat());
    }
    stream.write_all(format!("{head}Transfer-Encoding: chunked\r\n\r\n").as_bytes())?;
    loop {
        let size = format!("{:x}\r\n", chunk.len());
        stream.write_all(&[size.as_bytes(), chunk.as_slice(), b"\r\n".as_slice()].concat())?;
        if chunk.is_empty() {
            return Ok(());
        }
        chunk = next()?;
    }
}

/// Returns whether a response is a success, and its body.
fn read_head(stream: &mut BufReader<TcpStream>) -> io::Result<(bool, Body<'_>)> {
    let is_success = read_line(stream)?.starts_with("http/1.1 200");
    let (mut left, mut has_more_chunks) = (u64::MAX, false);
    loop {
        match read_line(stream)?.split_once(": ") {
            Some(("content-length", length)) => left = length.parse().map_err(io::Error::other)?,
            Some(("transfer-encoding", _)) => (left, has_more_chunks) = (0, true),
            Some(_) => {}
            None => return Ok((is_success, Body { stream, left, has_more_chunks })),
        }
    }
}

/// Reads a line, and returns it in lower case and without its end.
fn read_line(stream: &mut BufReader<TcpStream>) -> io::Result<String> {
    let mut line = String::new();
    stream.take(MAX_TEXT).read_line(&mut line)?;
    Ok(line.strip_suffix("\r\n").ok_or(io::ErrorKind::UnexpectedEof)?.to_ascii_lowercase())
}

impl Body<'_> {
    fn read_part(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.left == 0 && self.has_more_chunks {
            let mut size = read_line(self.stream)?;
            // This was the end of the last chunk.
            if size.is_empty() {
                size = read_line(self.stream)?;
            }
            self.left = u64::from_str_radix(&size, 16).map_err(io::Error::other)?;
            if self.left == 0 {
                self.has_more_chunks = false;
                read_line(self.stream)?;
            }
        }
        let count = (&mut *self.stream).take(self.left).read(buffer)?;
        if count == 0 && self.left > 0 && !buffer.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.left -= count as u64;
        Ok(count)
    }
}

impl Read for Body<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.read_part(buffer).map_err(broken)
    }
}

fn broken(error: io::Error) -> io::Error {
    io::Error::other(format!(
        "the connection to the git gate has failed: {error}; repeat the git command"
    ))
}
