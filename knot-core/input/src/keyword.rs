//! Keywords and booleans. Letter case and surrounding white space never matter.

use crate::Invalid;

/// Returns a keyword as knot stores it: in lower case, without surrounding white space.
pub fn normal(text: &str) -> String {
    text.trim().to_ascii_lowercase()
}

/// Returns the keyword that a text means. `signed_in`, `Signed in` and `signedIn` mean `signed-in`.
pub fn find<'a>(text: &str, keywords: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let letters = |word: &str| normal(word).replace(['-', '_', ' '], "");
    let wanted = letters(text);
    keywords.into_iter().find(|keyword| letters(keyword) == wanted)
}

/// Returns a value such as `TCP:80` or `HTTPS://host/A` with its keyword in lower case. The part
/// after the colon stays as it is.
pub fn normal_prefix(text: &str) -> String {
    match text.trim().split_once(':') {
        Some((prefix, rest)) => format!("{}:{rest}", normal(prefix)),
        None => normal(text),
    }
}

/// Parses a boolean: `true`, `yes`, `y`, `on` or `1`, and their opposites.
///
/// # Errors
/// The text is none of these.
pub fn boolean(text: &str) -> Result<bool, Invalid> {
    match normal(text).as_str() {
        "true" | "yes" | "y" | "on" | "1" => Ok(true),
        "false" | "no" | "n" | "off" | "0" => Ok(false),
        _ => Err(Invalid::value("value", text, "expected true or false")),
    }
}

/// The capabilities of Linux, without their prefix `CAP_`.
const CAPABILITIES: &str = "ALL AUDIT_CONTROL AUDIT_READ AUDIT_WRITE BLOCK_SUSPEND BPF \
    CHECKPOINT_RESTORE CHOWN DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID IPC_LOCK IPC_OWNER KILL LEASE \
    LINUX_IMMUTABLE MAC_ADMIN MAC_OVERRIDE MKNOD NET_ADMIN NET_BIND_SERVICE NET_BROADCAST NET_RAW \
    PERFMON SETFCAP SETGID SETPCAP SETUID SYSLOG SYS_ADMIN SYS_BOOT SYS_CHROOT SYS_MODULE SYS_NICE \
    SYS_PACCT SYS_PTRACE SYS_RAWIO SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG WAKE_ALARM";

/// Returns a Linux capability in upper case, with its `-` or `CAP_`. Other words stay as they are.
pub fn capability(text: &str) -> String {
    let upper = text.trim().to_ascii_uppercase();
    let name = upper.trim_start_matches('-');
    let name = name.strip_prefix("CAP_").unwrap_or(name);
    if CAPABILITIES.split(' ').any(|known| known == name) { upper } else { text.to_owned() }
}
