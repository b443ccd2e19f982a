//! Finds the public SSH keys in a file: lines as in `authorized_keys`, also wrapped ones, and the
//! blocks of RFC 4716 that PuTTYgen saves.
//!
//! The result contains only what was recognised as a public key, and no error quotes a line. So a
//! client that sends only the result cannot leak a private key.

use std::iter::Peekable;

use base64::{
    Engine as _,
    prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD},
};

use crate::{Invalid, lookalike, text::BOM};

/// Maximum number of keys in a file.
const MAX_KEYS: usize = 64;
/// Maximum length of a key in base64. An RSA key of 16,384 bits has 2,772 characters.
const MAX_KEY_LEN: usize = 8 << 10;
/// The option that marks the key of a certificate authority.
const AUTHORITY: &str = "cert-authority";
/// Parts of private keys, in upper case. The last one begins the base64 of OpenSSH's format.
const PRIVATE: [&str; 4] =
    ["PRIVATE KEY", "PUTTY-USER-KEY-FILE", "PRIVATE-LINES:", "B3BLBNNZAC1RZXKTDJE"];
const EXPECTED: &str = "invalid public key: expected the content of a file such as \
    ~/.ssh/id_ed25519.pub (`ssh-ed25519 AAAA… label`)";

/// Returns whether a text contains a private key, in the format of OpenSSH, PEM, PuTTY or SSH.com.
pub fn is_private(text: &str) -> bool {
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ").to_ascii_uppercase();
    PRIVATE.iter().any(|part| words.contains(part))
}

/// Returns each key as one line: `TYPE BASE64 LABEL`, after `cert-authority` if it has that option.
/// The caller must still validate the key itself.
///
/// # Errors
/// The text has a private key, no key, or something else than keys and comments.
pub fn parse(text: &str) -> Result<Vec<String>, Invalid> {
    if is_private(text) {
        return Err(Invalid(
            "this is a private key, which must not leave your machine: use the file next to it that \
             ends in .pub, or `Save public key` in PuTTYgen"
                .to_owned(),
        ));
    }
    let lines = text.lines().map(|line| line.trim().trim_start_matches(BOM)).zip(1_usize..);
    let mut lines = lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#')).peekable();
    let mut keys = Vec::new();
    while let Some((line, number)) = lines.next() {
        let key = match line {
            _ if keys.len() == MAX_KEYS => Err(format!("there are more than {MAX_KEYS} keys")),
            _ if line.contains("BEGIN SSH2 PUBLIC KEY") => block(&mut lines),
            _ if line.contains("BEGIN") && line.contains("PUBLIC KEY-") => {
                Err("this key is in the \
                format PEM: convert it with `ssh-keygen -i -m PKCS8 -f FILE`"
                    .to_owned())
            }
            _ => entry(line, &mut lines),
        };
        let key = key.map_err(|why| Invalid(format!("line {number}: {why}")))?;
        if !keys.contains(&key) {
            keys.push(key);
        }
    }
    if keys.is_empty() { Err(Invalid(format!("{EXPECTED}, but it is empty"))) } else { Ok(keys) }
}

/// Reads a block of RFC 4716, after its first line.
fn block<'a>(lines: &mut impl Iterator<Item = (&'a str, usize)>) -> Result<String, String> {
    let (mut encoded, mut label) = (String::new(), String::new());
    while let Some((line, _)) = lines.next() {
        if line.contains("END SSH2 PUBLIC KEY") {
            let kind = kind_of(&encoded).ok_or(EXPECTED)?;
            return Ok(format!("{kind} {encoded} {label}").trim_end().to_owned());
        }
        let Some((header, value)) = line.split_once(':') else {
            encoded.extend(line.split_whitespace());
            continue;
        };
        let mut value = value.trim().to_owned();
        while value.ends_with('\\') {
            value.pop();
            value.push_str(lines.next().map_or("", |(line, _)| line));
        }
        if header.eq_ignore_ascii_case("comment") {
            value.trim_matches('"').clone_into(&mut label);
        }
    }
    Err("the key is cut off: the line `---- END SSH2 PUBLIC KEY ----` is missing".to_owned())
}

/// Reads a key that begins in `line`, and takes the further lines that belong to it.
fn entry<'a>(
    line: &'a str,
    lines: &mut Peekable<impl Iterator<Item = (&'a str, usize)>>,
) -> Result<String, String> {
    let (is_authority, mut rest) = skip_options(line)?;
    let written = match first_word(rest) {
        (word, after) if is_kind(word) => {
            rest = after;
            Some(word.to_ascii_lowercase())
        }
        _ => None,
    };
    if written.as_ref().is_some_and(|kind| kind.contains("-cert-v0")) {
        return Err(
            "this is a certificate: an admin can add the public key of the authority that \
                    signed it, with `knot authority add`"
                .to_owned(),
        );
    }
    let (mut encoded, mut is_wrapped) = (String::new(), false);
    while !is_complete(&encoded) && encoded.len() < MAX_KEY_LEN {
        if rest.is_empty() {
            let continues =
                |next: &str| !begins_key(next) || (encoded.is_empty() && kind_of(next).is_some());
            let Some((next, _)) = lines.next_if(|(next, _)| continues(next)) else { break };
            (rest, is_wrapped) = (next, true);
        }
        let (word, after) = first_word(rest);
        if !is_base64(word) {
            break;
        }
        encoded.push_str(word);
        rest = after;
    }
    let Some(kind) = written.or_else(|| kind_of(&encoded)).filter(|_| !encoded.is_empty()) else {
        return Err(lookalike::explain(EXPECTED, line));
    };
    if !is_complete(&encoded) && fields(&kind).is_some() {
        let why = "invalid public key: it is cut off or damaged; copy the complete .pub file";
        return Err(lookalike::explain(why, first_word(rest).0));
    }
    // A wrapped line can end between the key and its label.
    let is_label = |next: &str| !begins_key(next) && (is_wrapped || first_word(next).1.is_empty());
    if rest.is_empty()
        && let Some((next, _)) = lines.next_if(|(next, _)| is_label(next))
    {
        rest = next;
    }
    if rest.split_whitespace().any(|word| kind_of(word).is_some()) {
        return Err("it has two keys: put each key on a line of its own".to_owned());
    }
    let words = [if is_authority { AUTHORITY } else { "" }, &kind, &encoded, rest];
    Ok(words.join(" ").trim().to_owned())
}

/// Returns whether a line has the option `cert-authority`, and the rest of it.
fn skip_options(line: &str) -> Result<(bool, &str), String> {
    let (first, rest) = first_word(line);
    if is_kind(first) || !rest.split_whitespace().any(is_kind) {
        return Ok((false, line));
    }
    let mut names = first.split(',').filter_map(|option| option.split('=').next());
    match names.find(|name| !name.eq_ignore_ascii_case(AUTHORITY)) {
        None => Ok((true, rest)),
        Some(name) => Err(lookalike::explain(
            &format!(
                "knot cannot enforce the option `{name:.30}`: remove the options before the key"
            ),
            first,
        )),
    }
}

fn first_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (word, rest.trim_start())
}

fn begins_key(line: &str) -> bool {
    line.contains("BEGIN ") || line.split_whitespace().any(is_kind) || kind_of(line).is_some()
}

fn is_kind(word: &str) -> bool {
    let word = word.to_ascii_lowercase();
    fields(&word).is_some()
        || ["ssh-dss", "ssh-dsa", "ssh-ed448"].contains(&word.as_str())
        || word.ends_with("@openssh.com")
}

/// Returns the number of strings in a key of a supported type, including the type.
fn fields(kind: &str) -> Option<usize> {
    match kind {
        "ssh-ed25519" => Some(2),
        "ssh-rsa" | "sk-ssh-ed25519@openssh.com" => Some(3),
        "ecdsa-sha2-nistp256" | "ecdsa-sha2-nistp384" | "ecdsa-sha2-nistp521" => Some(3),
        "sk-ecdsa-sha2-nistp256@openssh.com" => Some(4),
        _ => None,
    }
}

fn is_base64(word: &str) -> bool {
    word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte))
}

/// Splits bytes after their first string, which begins with its length.
fn split_string(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(u32::from_be_bytes(*len).try_into().ok()?)
}

/// Returns the type that a key in base64 begins with.
fn kind_of(encoded: &str) -> Option<String> {
    let beginning = encoded.get(..first_word(encoded).0.len().min(52) / 4 * 4)?;
    let bytes = BASE64_STANDARD_NO_PAD.decode(beginning).ok()?;
    let kind = str::from_utf8(split_string(&bytes)?.0).ok()?;
    is_kind(kind).then(|| kind.to_owned())
}

/// Returns whether a key in base64 has all strings of its type, and nothing else.
fn is_complete(encoded: &str) -> bool {
    let check = || {
        let count = fields(&kind_of(encoded)?)?;
        let bytes = BASE64_STANDARD.decode(encoded).ok()?;
        let rest = (0..count).try_fold(bytes.as_slice(), |rest, _| Some(split_string(rest)?.1))?;
        Some(rest.is_empty())
    };
    check() == Some(true)
}
