//! Facts about public git hosts. A host with another name may run any software.

/// Hosts whose paths ignore case, each with its subdomains.
const CASELESS: [&str; 8] = [
    "github.com",
    "ghe.com",
    "gitlab.com",
    "bitbucket.org",
    "codeberg.org",
    "gitea.com",
    "dev.azure.com",
    "visualstudio.com",
];

/// Returns whether two paths that differ only in case name the same repository.
pub(super) fn ignores_case(host: &str) -> bool {
    let is_below = |rest: &str| rest.is_empty() || rest.ends_with('.');
    CASELESS.iter().any(|domain| host.strip_suffix(domain).is_some_and(is_below))
}

/// Returns whether the host decodes `%XX` in `USER@HOST:PATH`. git itself does not.
pub(super) fn decodes_scp_paths(host: &str) -> bool {
    matches!(host, "ssh.dev.azure.com" | "vs-ssh.visualstudio.com")
}

/// Returns whether the path of each repository has two segments.
pub(super) fn is_flat(host: &str) -> bool {
    matches!(host, "github.com" | "bitbucket.org" | "codeberg.org")
}

/// Returns the length up to which any text before `@` in an HTTP address counts as a user name.
pub(super) fn max_plain_user_len(host: &str) -> usize {
    // Bitbucket's tokens are longer than its names. Other hosts have tokens of 20 characters.
    if host == "bitbucket.org" { 30 } else { 19 }
}
