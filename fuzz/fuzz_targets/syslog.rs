//! Syslog messages, which programs in a space send to its agent.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../../knot-agent/src/log_receiver"]
mod log_receiver {
    #[allow(dead_code)]
    mod line;
    mod syslog;

    /// Any message becomes one line. Without a priority, it stays as it is.
    pub fn check_message(message: &[u8]) {
        let parsed = syslog::parse(message);
        knot_fuzz::check_log_line(&parsed);
        let has_severity = (0..8).any(|n| parsed.starts_with(&format!("{} ", syslog::severity(n))));
        assert!(has_severity || parsed == line::sanitize(message), "{parsed}");
    }

    /// The line has the text of a valid message, whatever this or the structured data contains.
    pub fn check_text(text: &str) {
        let value = text.replace('\\', r"\\").replace('"', r#"\""#).replace(']', r"\]");
        let text = format!("a{text}");
        let expected = format!("error app: {}", line::sanitize(text.as_bytes()));
        for header in [
            "<11>1 - host app 7 - - ".to_owned(),
            format!("<11>1 - host app - - [id name=\"{value}\"][other] "),
            "<11>Oct 11 22:14:15 host app[7]: ".to_owned(),
            "<11>Oct  1 22:14:15 app: ".to_owned(),
        ] {
            assert_eq!(syslog::parse(format!("{header}{text}").as_bytes()), expected, "{header}");
        }
    }
}

/// Maximum length of a text whose message is never cut, even if each character is escaped.
const MAX_TEXT_LEN: usize = 1_000;

fuzz_target!(|data: &[u8]| {
    log_receiver::check_message(data);
    if let Some(text) = str::from_utf8(data).ok().filter(|text| text.len() <= MAX_TEXT_LEN) {
        log_receiver::check_text(text);
    }
});
