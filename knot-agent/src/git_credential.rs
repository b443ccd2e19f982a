//! The agent's program as git's credential program. It asks the running agent, and stores nothing.

use std::{
    ffi::{OsStr, OsString},
    io::{self, Read as _, Write as _},
    net::Shutdown,
    os::unix::net::UnixStream,
    process::ExitCode,
    time::Duration,
};

use knot_protocol::{
    agent::credentials::{Reply, Token},
    wire::{self, MAX_AGENT_FRAME},
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// The first argument that selects this mode. The agent's socket and git's operation follow.
pub const ARGUMENT: &str = "git-credential";

/// The characters that are encoded in the path of a repository.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b'+')
    .remove(b'@')
    .remove(b'=')
    .remove(b',')
    .remove(b':');

/// The beginning of the message about a token that the host has rejected.
pub(crate) const REJECTED: &str = "the git host has rejected the token";
/// How long the agent may take to reply. It waits for a server first.
const REPLY_TIMEOUT: Duration = Duration::from_secs(90);
/// Maximum size of git's description of a credential, in bytes.
const MAX_INPUT: u64 = 1 << 20;

/// Prints the token for the repository that git describes on stdin, or explains on stderr why there is
/// none. git then tries the user's own programs, or asks on the terminal.
pub fn run(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let (Some(socket), Some(operation)) = (arguments.next(), arguments.next()) else {
        return ExitCode::FAILURE;
    };
    let mut input = Vec::new();
    let _ = io::stdin().take(MAX_INPUT).read_to_end(&mut input);
    let input = String::from_utf8_lossy(&input);
    let Some(url) = address(&input) else { return ExitCode::SUCCESS };
    let message = match operation.to_str() {
        Some("get") => match ask(&socket, &url) {
            Ok(token) => {
                let (user, password) = (user_name(&input, &token), &token.password);
                let _ = write!(io::stdout(), "username={user}\npassword={password}\n");
                None
            }
            Err(why) => Some(why),
        },
        // git asks to erase a credential that the host has rejected.
        Some("erase") => {
            let is_rejected =
                |token: &Token| attribute(&input, "password") == Some(&*token.password);
            ask(&socket, &url).ok().filter(is_rejected).map(|token| {
                let (user, name) = (user_name(&input, &token), &token.name);
                format!(
                    "{REJECTED} {name} with the user name `{user}` for {url}; \
                     correct them on the page Git and secrets"
                )
            })
        }
        _ => None,
    };
    if let Some(message) = message {
        let _ = writeln!(io::stderr(), "knot: {message}");
    }
    ExitCode::SUCCESS
}

/// Returns the user name that goes with a token for git's description of a credential.
fn user_name<'a>(input: &'a str, token: &'a Token) -> &'a str {
    let host = attribute(input, "host").unwrap_or_default();
    token.user_for(host, attribute(input, "username").unwrap_or_default())
}

fn attribute<'a>(input: &'a str, name: &str) -> Option<&'a str> {
    input.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='))
}

/// Returns the address of the repository, or `None` if git asks about something else, such as a proxy.
fn address(input: &str) -> Option<String> {
    let protocol = attribute(input, "protocol").filter(|name| ["https", "http"].contains(name))?;
    // git has decoded both parts. No character may move the border between them.
    let is_in_host = |c: char| c.is_ascii_alphanumeric() || ".-_:[]".contains(c);
    let host = attribute(input, "host").filter(|host| host.chars().all(is_in_host))?;
    let path = utf8_percent_encode(attribute(input, "path")?, ENCODED);
    Some(format!("{protocol}://{host}/{path}"))
}

fn ask(socket: &OsStr, url: &str) -> Result<Token, String> {
    let exchange = || -> io::Result<Reply> {
        let mut stream = UnixStream::connect(socket)?;
        stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
        stream.write_all(url.as_bytes())?;
        stream.shutdown(Shutdown::Write)?;
        let mut reply = Vec::new();
        stream.take(MAX_AGENT_FRAME as u64).read_to_end(&mut reply)?;
        wire::decode(&reply).map_err(io::Error::other)
    };
    match exchange() {
        Ok(Reply::Token { token }) => Ok(token),
        Ok(Reply::Denied { why }) => Err(why),
        Ok(_) => Err(format!("no token for {url}: the server's reply is invalid; try again")),
        Err(error) => Err(format!(
            "cannot ask the space's agent for a token: {error}; run git as the space's user"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_host_gets_the_user_name_that_it_needs() {
        for (input, user, password, expected) in [
            ("host=github.com", "", "a", "x-access-token"),
            ("host=gitlab.com", "", "a", "oauth2"),
            ("host=gitlab.com", "deployer", "a", "deployer"),
            ("host=Bitbucket.org", "", "ATATa", "x-bitbucket-api-token-auth"),
            ("host=bitbucket.org", "dev", "ATATa", "dev"),
            ("host=bitbucket.org", "dev", "ATCTa", "x-token-auth"),
            ("host=git.example\nusername=dev", "", "ATCTa", "dev"),
        ] {
            let token = Token { name: String::new(), user: user.into(), password: password.into() };
            assert_eq!(user_name(input, &token), expected, "{input}");
        }
    }

    #[test]
    fn the_address_is_the_one_that_git_connects_to() {
        for (input, expected) in [
            (
                "protocol=https host=git.example:8443 path=a/b.git",
                Some("https://git.example:8443/a/b.git"),
            ),
            (
                "capability[]=authtype protocol=http host=[::1] path=é?%2e",
                Some("http://[::1]/%C3%A9%3F%252e"),
            ),
            ("protocol=https host=git.example/team/.other.example path=a", None),
            ("protocol=https host=git.example@other.example path=a", None),
            ("protocol=http host=proxy.example", None),
            ("protocol=smtp host=git.example path=a", None),
        ] {
            assert_eq!(address(&input.replace(' ', "\n")).as_deref(), expected, "{input}");
        }
    }
}
