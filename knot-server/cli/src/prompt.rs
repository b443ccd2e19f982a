//! Password prompt on the terminal, without echo.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};

use tokio::signal::unix::{SignalKind, signal};

use super::failure::Failure;
use super::tty::RawMode;

/// Message if there is no terminal for a prompt.
pub(crate) const NO_TERMINAL: &str = "cannot prompt without a terminal: run the command in one; \
    `knot login` also accepts --browser, --user NAME --password-stdin, or --token TOKEN";

/// Maximum length of a secret, in bytes.
const MAX_SECRET_LEN: usize = 4096;

/// Asks for a secret on the controlling terminal, even if stdin is not a terminal.
pub(crate) async fn secret(question: &str) -> Result<String, Failure> {
    let mut terminal = OpenOptions::new()
        .read(true)
        .write(true)
        .open("/dev/tty")
        .map_err(|_| Failure::usage(NO_TERMINAL))?;
    let failed = |error: io::Error| Failure::local(format!("cannot use the terminal: {error}"));
    let mut terminated = signal(SignalKind::terminate()).map_err(failed)?;
    let mut hung_up = signal(SignalKind::hangup()).map_err(failed)?;
    // First, so that the terminal never shows what the user types.
    let raw = RawMode::enter().map_err(failed)?;
    terminal.write_all(question.as_bytes()).map_err(failed)?;
    let reader = terminal.try_clone().map_err(failed)?;
    let answer = tokio::select! {
        answer = tokio::task::spawn_blocking(move || read(reader)) => answer,
        _ = terminated.recv() => Ok(Ok(None)),
        _ = hung_up.recv() => Ok(Ok(None)),
    };
    drop(raw);
    let _ = terminal.write_all(b"\n");
    let answer = answer.map_err(|error| failed(io::Error::other(error)))?.map_err(failed)?;
    let answer = answer.ok_or_else(|| Failure::local("cancelled"))?;
    String::from_utf8(answer).map_err(|_| Failure::usage("the password is not valid UTF-8"))
}

/// Reads a line; `None` if the user cancelled.
fn read(mut terminal: File) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    let mut key = [0u8; 1];
    while terminal.read(&mut key)? == 1 {
        if !press(&mut line, key) {
            continue;
        }
        return Ok((!matches!(key, [INTERRUPT | END_OF_TRANSMISSION])).then_some(line));
    }
    Ok(None)
}

const INTERRUPT: u8 = 3;
const END_OF_TRANSMISSION: u8 = 4;

/// Applies one byte of input to the line. Returns whether the line is complete.
fn press(line: &mut Vec<u8>, [key]: [u8; 1]) -> bool {
    match key {
        b'\r' | b'\n' | INTERRUPT | END_OF_TRANSMISSION => return true,
        // Backspace deletes a character: its UTF-8 continuation bytes, then its first byte.
        0x08 | 0x7f => while line.pop().is_some_and(|byte| byte & 0xc0 == 0x80) {},
        // Ctrl-U deletes the line.
        0x15 => line.clear(),
        _ if line.len() < MAX_SECRET_LEN => line.push(key),
        _ => (),
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backspace_deletes_complete_characters() {
        let typed = |keys: &[u8]| {
            let mut line = Vec::new();
            let end = keys.iter().position(|key| press(&mut line, [*key]));
            (String::from_utf8(line).unwrap(), end.is_some())
        };
        assert_eq!(typed(b"secret\r"), ("secret".to_owned(), true));
        assert_eq!(typed("aß\u{7f}b\r".as_bytes()), ("ab".to_owned(), true));
        assert_eq!(typed(b"wrong\x15right"), ("right".to_owned(), false));
        assert_eq!(typed(b"\x7f\x7fx\n"), ("x".to_owned(), true));
    }
}
