//! SSH keys and certificates in each layout. Their content is random: only the layout is read here.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use knot_input::{pem, ssh_keys, text};
use proptest::prelude::*;

use crate::{
    assert_refused, one_of,
    texts::{encodings, other_encodings},
};

/// Returns a key of a type in base64.
fn key(kind: &str, fields: &[&[u8]]) -> String {
    let string =
        |field: &&[u8]| [&u32::try_from(field.len()).unwrap().to_be_bytes(), *field].concat();
    let all: Vec<_> = [kind.as_bytes()].iter().chain(fields).flat_map(string).collect();
    BASE64_STANDARD.encode(all)
}

fn wrap(text: &str, width: usize, between: &str) -> String {
    let lines = text.as_bytes().chunks(width).map(|line| str::from_utf8(line).unwrap());
    lines.collect::<Vec<_>>().join(between)
}

fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    [&[tag, 0x82], &u16::try_from(content.len()).unwrap().to_be_bytes()[..], content].concat()
}

fn sequence(elements: &[(u8, &[u8])]) -> Vec<u8> {
    element(
        0x30,
        &elements.iter().flat_map(|(tag, content)| element(*tag, content)).collect::<Vec<_>>(),
    )
}

fn block(label: &str, der: &[u8], width: usize, between: &str) -> String {
    let body = wrap(&BASE64_STANDARD.encode(der), width, between);
    format!("-----BEGIN {label}-----{between}{body}{between}-----END {label}-----{between}")
}

proptest! {
    #[test]
    fn an_ssh_key_is_found_in_each_layout(
        modulus in prop::collection::vec(any::<u8>(), 200..400),
        (width, between) in (20..90_usize, one_of(&["\n", "\r\n", "\n  ", " ", "\u{a0}"])),
        space in one_of(&[" ", "\t", "  ", "\u{a0}", "\n"]),
    ) {
        let encoded = key("ssh-rsa", &[&[1, 0, 1], &modulus]);
        let (clean, wrapped) = (format!("ssh-rsa {encoded} me@laptop"), wrap(&encoded, width, between));
        let other = format!("ssh-ed25519 {}", key("ssh-ed25519", &[&modulus[..32]]));
        for layout in [
            format!("# mine\n\n  ssh-rsa{space}{wrapped}{space}me@laptop  "),
            format!("{encoded} me@laptop"),
            format!("---- BEGIN SSH2 PUBLIC KEY ----\nComment: \"me@\\\nlaptop\"\n{wrapped}\n---- END SSH2 PUBLIC KEY ----"),
        ] {
            for bytes in encodings(&format!("{other}\n{layout}\n{other}\n")) {
                let keys = ssh_keys::parse(&text::decode(&bytes).unwrap());
                prop_assert_eq!(keys, Ok(vec![other.clone(), clean.clone()]), "{}", layout);
            }
        }
    }

    #[test]
    fn a_certificate_and_its_key_are_found_in_each_layout(
        content in prop::collection::vec(any::<u8>(), 100..300),
        (width, between) in (20..900_usize, one_of(&["\n", "\r\n", "\n    ", " "])),
    ) {
        let certificate = sequence(&[(0x30, &content), (0x30, &[]), (3, &[0])]);
        let key = sequence(&[(2, &[0]), (0x30, &[]), (4, &content)]);
        let both = [("PRIVATE KEY", &key), ("CERTIFICATE", &certificate)];
        let clean = both.map(|(label, der)| Ok(block(label, der, 64, "\n")));
        let file = both.map(|(label, der)| block(label, der, width, between)).join("subject=Büro\n");
        for bytes in encodings(&file) {
            prop_assert_eq!(&[pem::private_key(&bytes), pem::certificates(&bytes)], &clean);
        }
        let of_mysql = format!("{}\0", clean[1].as_ref().unwrap());
        prop_assert_eq!(&pem::certificates(of_mysql.as_bytes()), &clean[1]);
        prop_assert_eq!([pem::private_key(&key), pem::certificates(&certificate)], clean);
    }
}

#[test]
fn other_ssh_files_are_refused_with_the_line_and_the_cause() {
    let encoded = key("ssh-ed25519", &[&[7; 32]]);
    let line = format!("ssh-ed25519 {encoded} me");
    for (text, cause) in [
        ("PuTTY-User-Key-File-3: ssh-ed25519\n".to_owned(), "private key"),
        (format!("{line}\n-----BEGIN RSA PRIVATE\u{a0}KEY-----"), "private key"),
        ("b3BlbnNzaC1rZXktdjEAAAAABG5vbmU".to_owned(), "private key"),
        (
            format!("{line}\nfrom=\"a b\",no-pty {line}"),
            "line 2: knot cannot enforce the option `from`",
        ),
        (format!("{line}{line}"), "two keys"),
        (
            format!("ssh-ed25519 {} me\n{line}", &encoded[..40]),
            "line 1: invalid public key: it is cut off",
        ),
        (format!("{line}\nsome words"), "line 2: invalid public key"),
        (format!("“{line}”"), "curly quote"),
        ("-----BEGIN PUBLIC KEY-----".to_owned(), "ssh-keygen -i"),
        ("# nothing\n".to_owned(), "id_ed25519.pub"),
    ] {
        assert_refused(ssh_keys::parse(&text), cause);
    }
    let authority = format!("cert-authority {line}");
    assert_eq!(ssh_keys::parse(&authority), Ok(vec![authority]));
}

#[test]
fn other_tls_files_are_refused_with_the_remedy() {
    let of = |label| block(label, &sequence(&[]), 64, "\n").into_bytes();
    let archive = sequence(&[(2, &[3]), (0x30, &[])]);
    let old = b"-----BEGIN RSA PRIVATE KEY-----\nDEK-Info: AES-128-CBC,00\n\nAAAA\n-----END RSA PRIVATE KEY-----";
    assert_refused(pem::private_key(old), "remove the passphrase");
    assert_refused(pem::private_key(&of("ENCRYPTED PRIVATE KEY")), "remove the passphrase");
    assert_refused(pem::private_key(&of("CERTIFICATE")), "swapped");
    assert_refused(pem::private_key(&archive), "openssl pkcs12");
    assert_refused(pem::certificates(&archive), "openssl pkcs12");
    assert_refused(pem::certificates(&of("CERTIFICATE REQUEST")), "signing request");
    assert_refused(
        pem::certificates(b"\n-----BEGIN CERTIFICATE-----\nAAAA"),
        "line 2: the block has no",
    );
    assert_refused(pem::certificates("—–BEGIN CERTIFICATE—–".as_bytes()), "line 1 has a long dash");
    assert_refused(pem::certificates(b""), "no certificate");
}

#[test]
fn pem_in_another_encoding_is_refused_with_its_cause() {
    let [certificate, key] =
        ["CERTIFICATE", "PRIVATE KEY"].map(|label| block(label, &sequence(&[]), 64, "\r\n"));
    let file = format!("subject=Büro\r\n{certificate}{key}");
    for (bytes, message) in other_encodings(&file) {
        assert_refused(pem::certificates(&bytes), message);
        assert_refused(pem::private_key(&bytes), message);
    }
    let wrapped = BASE64_STANDARD.encode(&file);
    assert_refused(pem::certificates(wrapped.as_bytes()), "expected a line -----BEGIN CERTIFICATE");
}

#[test]
fn no_certificate_of_a_bundle_is_skipped() {
    let der = sequence(&[]);
    let whole = block("CERTIFICATE", &der, 64, "\n");
    let cut = whole.replace("-----END CERTIFICATE-----\n", "");
    for (bundle, cause) in [
        (format!("{whole}{cut}"), "line 4: the block has no line -----END"),
        (format!("{cut}{whole}"), "line 1: the block is damaged"),
        (format!("{whole}{}", whole.replace('\n', "\\n")), "line 4: the block is damaged"),
        (format!("{whole}{}", whole.replace(' ', "\u{a0}")), "line 4 has a no-break space"),
    ] {
        assert_refused(pem::certificates(bundle.as_bytes()), cause);
    }
    let trusted = block("TRUSTED CERTIFICATE", &der.repeat(2), 64, "\n");
    assert_eq!(pem::certificates(format!("{whole}{trusted}").as_bytes()), Ok(whole.repeat(2)));
}
