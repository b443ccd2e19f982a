//! Certificates and private keys for TLS, from PEM in any encoding and layout, or from DER.
//!
//! The result is always plain PEM, which every library reads. No error quotes the file.

use std::{env, fs::File, iter, path::Path};

use base64::{Engine as _, prelude::BASE64_STANDARD};

use crate::{Invalid, lookalike, text};

const CERTIFICATE: &str = "CERTIFICATE";
const ENCRYPTED: &str = "ENCRYPTED PRIVATE KEY";
const KEYS: [&str; 3] = ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"];
/// The label of PKCS #12, which exists only as DER.
const ARCHIVE: &str = "PKCS12";

/// The tags of DER.
const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const OCTET_STRING: u8 = 0x04;
const OBJECT_ID: u8 = 0x06;
const SEQUENCE: u8 = 0x30;

/// One object in a file.
struct Block {
    label: String,
    der: Vec<u8>,
}

impl Block {
    fn pem(&self) -> String {
        let Self { label, der } = self;
        let lines: String =
            der.chunks(48).map(|line| BASE64_STANDARD.encode(line) + "\n").collect();
        format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
    }
}

/// Reads the certificates of a file, in their order.
///
/// # Errors
/// The file cannot be read, or has no certificate. The message names the file.
pub fn read_certificates(path: &Path) -> Result<String, Invalid> {
    read(path, certificates)
}

/// Reads the first private key of a file.
///
/// # Errors
/// The file cannot be read, or has no key that works without a passphrase. The message names the
/// file.
pub fn read_private_key(path: &Path) -> Result<String, Invalid> {
    read(path, private_key)
}

/// Returns the certificates in the file that `SSL_CERT_FILE` names, if TLS libraries would miss
/// some: they read only PEM in UTF-8, with each marker at the beginning of a line.
pub fn overlooked_authorities() -> Option<String> {
    let bytes = text::read_bytes(File::open(env::var_os("SSL_CERT_FILE")?).ok()?).ok()?;
    let all = certificates(&bytes).ok()?;
    let count =
        |pem: &str| pem.lines().filter(|line| *line == "-----BEGIN CERTIFICATE-----").count();
    (count(&String::from_utf8_lossy(&bytes)) < count(&all)).then_some(all)
}

fn read(path: &Path, parse: fn(&[u8]) -> Result<String, Invalid>) -> Result<String, Invalid> {
    let bytes = File::open(path).map_err(Into::into).and_then(text::read_bytes);
    let pem = bytes.map_err(|error| Invalid(error.to_string())).and_then(|bytes| parse(&bytes));
    pem.map_err(|why| Invalid(format!("cannot read {} as PEM: {why}", path.display())))
}

/// Returns the certificates among the bytes of a file.
///
/// # Errors
/// There is none, or the file is damaged.
pub fn certificates(bytes: &[u8]) -> Result<String, Invalid> {
    let blocks = blocks(bytes)?;
    let all = blocks.iter().filter(|block| block.label == CERTIFICATE);
    let pem: String = all.map(Block::pem).collect();
    if !pem.is_empty() {
        return Ok(pem);
    }
    let why = match blocks.last().map(|block| block.label.as_str()) {
        Some("PKCS7") => "it is PKCS #7: convert it with `openssl pkcs7 -print_certs -in FILE`",
        Some(ARCHIVE) => "it is PKCS #12: convert it with `openssl pkcs12 -nokeys -in FILE`",
        Some(label) if label.ends_with("REQUEST") => {
            "it is a signing request: use the certificate that the authority has issued for it"
        }
        Some(label) if label.ends_with("PRIVATE KEY") => {
            "it has a private key, but no certificate: check that the two files are not swapped"
        }
        _ => "it contains no certificate: expected a line -----BEGIN CERTIFICATE-----",
    };
    Err(Invalid(why.to_owned()))
}

/// Returns the first private key among the bytes of a file.
///
/// # Errors
/// There is none that works without a passphrase, or the file is damaged.
pub fn private_key(bytes: &[u8]) -> Result<String, Invalid> {
    let blocks = blocks(bytes)?;
    if let Some(key) = blocks.iter().find(|block| KEYS.contains(&block.label.as_str())) {
        return Ok(key.pem());
    }
    let has = |label: &str| blocks.iter().any(|block| block.label == label);
    let why = if has(ENCRYPTED) {
        "the key has a passphrase: remove the passphrase with `openssl pkey -in FILE -out NEW`"
    } else if has(ARCHIVE) {
        "it is PKCS #12: convert it with `openssl pkcs12 -nocerts -noenc -in FILE`"
    } else if has("OPENSSH PRIVATE KEY") {
        "it is a key for SSH: use the key for which the certificate was issued"
    } else if has(CERTIFICATE) {
        "it has a certificate, but no private key: check that the two files are not swapped"
    } else {
        "it contains no private key: expected a line -----BEGIN PRIVATE KEY-----"
    };
    Err(Invalid(why.to_owned()))
}

/// Returns the end of the validity of a certificate in DER, as RFC 3339 in UTC.
pub fn expiry(certificate: &[u8]) -> Option<String> {
    time(split_der(validity(certificate)?)?.2)
}

/// Like [`expiry`], for the beginning of the validity.
pub fn beginning(certificate: &[u8]) -> Option<String> {
    time(validity(certificate)?)
}

/// Returns the two times of a certificate, in DER.
fn validity(certificate: &[u8]) -> Option<&[u8]> {
    let (_, content, _) = split_der(certificate)?;
    let (_, mut fields, _) = split_der(content)?;
    let sequences = iter::from_fn(|| {
        let (tag, content, rest) = split_der(fields)?;
        fields = rest;
        Some((tag, content))
    });
    // The algorithm and the issuer come before the validity.
    sequences.filter(|(tag, _)| *tag == SEQUENCE).nth(2).map(|(_, validity)| validity)
}

/// Returns the time with which some DER begins, as RFC 3339.
fn time(der: &[u8]) -> Option<String> {
    let text = str::from_utf8(split_der(der)?.1).ok()?;
    let time = match text.len() {
        13 if text < "50" => format!("20{text}"),
        13 => format!("19{text}"),
        _ => text.to_owned(),
    };
    let (year, two) = (time.get(..4)?, |at: usize| time.get(at..at + 2));
    Some(format!("{year}-{}-{}T{}:{}:{}Z", two(4)?, two(6)?, two(8)?, two(10)?, two(12)?))
}

fn blocks(bytes: &[u8]) -> Result<Vec<Block>, Invalid> {
    if let Some(block) = from_der(bytes) {
        return Ok(vec![block]);
    }
    // The text between blocks may have any encoding.
    let lossy = |_| text::normalise(&String::from_utf8_lossy(bytes));
    let text = text::decode(bytes).unwrap_or_else(lossy);
    // Kubernetes shows the complete file in base64 once more.
    match from_base64(&text) {
        Some(inner) => match from_der(&inner) {
            Some(block) => Ok(vec![block]),
            None => from_pem(&String::from_utf8_lossy(&inner)),
        },
        None => from_pem(&text),
    }
}

/// Decodes base64 with any white space, and with line breaks that are written as in JSON.
fn from_base64(text: &str) -> Option<Vec<u8>> {
    let text = text.replace("\\n", "").replace("\\r", "");
    BASE64_STANDARD.decode(text.split_whitespace().collect::<String>()).ok()
}

fn from_pem(text: &str) -> Result<Vec<Block>, Invalid> {
    const BEGIN: &str = "-----BEGIN";
    let mut blocks = Vec::new();
    for (start, _) in text.match_indices(BEGIN) {
        let invalid = |why: &str| Invalid(format!("line {}: {why}", text::line_at(text, start).0));
        let rest = text.get(start + BEGIN.len()..).unwrap_or_default();
        let parts = rest.split_once("-----").and_then(|(label, rest)| {
            let (body, end) = rest.split_once("-----")?;
            end.starts_with("END").then_some((label, body))
        });
        let (label, body) = parts.ok_or_else(|| invalid("the block has no line -----END"))?;
        let label = label.split_whitespace().collect::<Vec<_>>().join(" ");
        if body.contains("DEK-Info:") {
            blocks.push(Block { label: ENCRYPTED.to_owned(), der: Vec::new() });
            continue;
        }
        let damaged = || invalid(&lookalike::explain("the block is damaged: copy it again", body));
        let der = from_base64(body).ok_or_else(damaged)?;
        blocks.push(match label.as_str() {
            CERTIFICATE | "X509 CERTIFICATE" | "TRUSTED CERTIFICATE" => {
                // OpenSSL's settings for trust follow the certificate.
                let (.., rest) = split_der(&der).ok_or_else(damaged)?;
                let der = der.get(..der.len() - rest.len()).unwrap_or_default().to_vec();
                Block { label: CERTIFICATE.to_owned(), der }
            }
            _ => Block { label, der },
        });
    }
    let marker =
        text.lines().zip(1..).find(|(line, _)| line.contains("BEGIN") && !line.contains(BEGIN));
    match marker.and_then(|(line, number)| Some((lookalike::find(line)?, number))) {
        Some((found, number)) => Err(Invalid(format!("line {number} has {found}"))),
        None => Ok(blocks),
    }
}

/// Recognises a file of DER by the types of its first elements.
fn from_der(bytes: &[u8]) -> Option<Block> {
    let (SEQUENCE, content, []) = split_der(bytes)? else { return None };
    let (first, value, rest) = split_der(content)?;
    let (second, _, rest) = split_der(rest)?;
    let label = match (first, value, second, rest.first()) {
        // A request begins with a plain version of 0, a certificate never does.
        (SEQUENCE, [INTEGER, 1, 0, SEQUENCE, ..], SEQUENCE, Some(&BIT_STRING)) => {
            "CERTIFICATE REQUEST"
        }
        (SEQUENCE, _, SEQUENCE, Some(&BIT_STRING)) => CERTIFICATE,
        (SEQUENCE, _, OCTET_STRING, None) => ENCRYPTED,
        (INTEGER, [3], SEQUENCE, _) => ARCHIVE,
        (INTEGER, _, SEQUENCE, _) => "PRIVATE KEY",
        (INTEGER, _, INTEGER, Some(_)) => "RSA PRIVATE KEY",
        (INTEGER, _, OCTET_STRING, _) => "EC PRIVATE KEY",
        (OBJECT_ID, ..) => "PKCS7",
        _ => return None,
    };
    Some(Block { label: label.to_owned(), der: bytes.to_vec() })
}

/// Returns the tag and the content of the first element, and the bytes after it.
fn split_der(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&[tag, first], rest) = bytes.split_first_chunk()?;
    let (len, rest) = match first {
        0..=0x7f => (usize::from(first), rest),
        0x81..=0x83 => {
            let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
            (digits.iter().fold(0, |len, digit| (len << 8) | usize::from(*digit)), rest)
        }
        _ => return None,
    };
    let (content, rest) = rest.split_at_checked(len)?;
    Some((tag, content, rest))
}
