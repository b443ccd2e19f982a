//! Certificates and private keys for TLS, from PEM or DER.
//!
//! The result is always plain PEM, which every library reads. No error quotes the file.

use std::{env, fs::File, path::Path};

use pem::{EncodeConfig, LineEnding, Pem, PemError};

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

/// Checks that TLS libraries will find every certificate in the file that `SSL_CERT_FILE` names. Each
/// of them reads that file by itself, and skips in silence what is not plain PEM.
///
/// # Errors
/// They would skip a certificate.
pub fn check_ssl_cert_file() -> Result<(), Invalid> {
    let read = |path| text::read_bytes(File::open(path).ok()?).ok();
    let bytes = env::var_os("SSL_CERT_FILE").and_then(read).unwrap_or_default();
    let count = |pem: &str| {
        pem.lines().filter(|line| line.trim_end() == "-----BEGIN CERTIFICATE-----").count()
    };
    let is_blank = bytes.trim_ascii().is_empty();
    let expected = certificates(&bytes).map_or(usize::from(!is_blank), |all| count(&all));
    if count(&String::from_utf8_lossy(&bytes)) < expected {
        let why = "cannot use the file in SSL_CERT_FILE: it is not plain PEM, so certificates would \
                   be skipped; save it as UTF-8 without a BOM, with -----BEGIN CERTIFICATE----- on \
                   lines of its own";
        return Err(Invalid(why.to_owned()));
    }
    Ok(())
}

/// Returns a certificate in DER as plain PEM.
pub fn encode_certificate(der: &[u8]) -> String {
    encode(&Pem::new(CERTIFICATE, der))
}

fn encode(block: &Pem) -> String {
    pem::encode_config(block, EncodeConfig::new().set_line_ending(LineEnding::LF))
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
    let all = blocks.iter().filter(|block| block.tag() == CERTIFICATE);
    let pem: String = all.map(encode).collect();
    if !pem.is_empty() {
        return Ok(pem);
    }
    let why = match blocks.last().map(Pem::tag) {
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
    if let Some(key) = blocks.iter().find(|block| KEYS.contains(&block.tag())) {
        return Ok(encode(key));
    }
    let has = |label: &str| blocks.iter().any(|block| block.tag() == label);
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

fn blocks(bytes: &[u8]) -> Result<Vec<Pem>, Invalid> {
    if let Some(block) = from_der(bytes) {
        return Ok(vec![block]);
    }
    // MySQL ends the files that it creates with a zero byte.
    let bytes = bytes.strip_suffix(&[0]).filter(|rest| rest.ends_with(b"-\n")).unwrap_or(bytes);
    from_pem(&text::decode(bytes).map_err(|error| Invalid(error.to_string()))?)
}

/// Parses each block by itself, so that an error has its line, and none is skipped.
fn from_pem(text: &str) -> Result<Vec<Pem>, Invalid> {
    const BEGIN: &str = "-----BEGIN ";
    let mut blocks = Vec::new();
    for (start, _) in text.match_indices(BEGIN) {
        let invalid = |why: &str| Invalid(format!("line {}: {why}", text::line_at(text, start).0));
        let rest = text.get(start..).unwrap_or_default();
        let damaged = || {
            let (own, _) = rest.split_once("-----END").unwrap_or_default();
            invalid(&lookalike::explain("the block is damaged: copy it again", own))
        };
        let block = pem::parse(rest).map_err(|error| match error {
            PemError::MalformedFraming => invalid("the block has no line -----END"),
            _ => damaged(),
        })?;
        let der = block.contents();
        blocks.push(match block.tag() {
            _ if block.headers().get("DEK-Info").is_some() => Pem::new(ENCRYPTED, der),
            CERTIFICATE | "X509 CERTIFICATE" | "TRUSTED CERTIFICATE" => {
                // OpenSSL's settings for trust follow the certificate.
                let (.., trust) = split_der(der).ok_or_else(damaged)?;
                Pem::new(CERTIFICATE, der.strip_suffix(trust).unwrap_or(der))
            }
            label => Pem::new(label, der),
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
fn from_der(bytes: &[u8]) -> Option<Pem> {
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
    Some(Pem::new(label, bytes))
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
