//! Tells the user name in an HTTP address from a token, which users put in the same place.

use super::hosts;

/// The beginnings of tokens of GitHub and GitLab, and of Bitbucket Data Center.
const TOKEN_PREFIXES: [&str; 8] =
    ["ghp_", "gho_", "ghu_", "ghs_", "ghr_", "github_pat_", "glpat", "BBDC-"];
/// The characters between the words of a name. A directory's names may be mail addresses.
const SEPARATORS: [char; 5] = ['.', '-', '_', '@', '+'];
/// Maximum length of a name.
const MAX_LEN: usize = 64;
/// Maximum length of one word of a long name.
const MAX_WORD_LEN: usize = 30;
/// Maximum number of capitals in a word with small letters.
const MAX_CAPITALS: usize = 3;

/// Returns whether the decoded text before `@` is a name. `segments` are those of the address's path.
/// If a name is mistaken for a token, the user must remove the name from the address.
pub(super) fn is_name(user: &str, host: &str, segments: &[String]) -> bool {
    let is_valid = user.len() <= MAX_LEN
        && user.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_')
        && user.chars().all(|c| c.is_ascii_alphanumeric() || SEPARATORS.contains(&c));
    // Azure names the organisation, which the rest of the address has too.
    let mut public = segments.iter().map(String::as_str).chain(host.split('.'));
    let is_public = public.any(|part| part.eq_ignore_ascii_case(user));
    let reads_as_name = !TOKEN_PREFIXES.iter().any(|prefix| user.starts_with(prefix))
        && (user.len() <= hosts::max_plain_user_len(host) || user.split(SEPARATORS).all(is_word));
    is_valid && (is_public || reads_as_name)
}

/// Returns whether a text has only letters in a usual case, and then perhaps a number. Random
/// characters almost never do.
fn is_word(word: &str) -> bool {
    let letters = word.trim_end_matches(|c: char| c.is_ascii_digit()).as_bytes();
    let capitals = letters.iter().filter(|letter| letter.is_ascii_uppercase()).count();
    let has_double = letters.windows(2).any(|pair| pair.iter().all(u8::is_ascii_uppercase));
    word.len() <= MAX_WORD_LEN
        && letters.iter().all(u8::is_ascii_alphabetic)
        && (capitals == letters.len() || (capitals <= MAX_CAPITALS && !has_double))
}
