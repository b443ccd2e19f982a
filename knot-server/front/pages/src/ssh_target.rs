//! The `ssh` commands for a space, and the links that open it in desktop editors.
//!
//! The links name a gateway directly: a page cannot know whether its user has run `knot ssh-config`.

use askama::filters::{urlencode, urlencode_strict};

/// A space behind an SSH gateway.
#[derive(Clone, Debug, Default)]
pub struct SshTarget {
    /// The login name, which selects the space.
    pub login: String,
    /// The gateway's host; an IPv6 address is in brackets.
    pub host: String,
    /// The gateway's port.
    pub port: u16,
    /// The absolute path of the directory that editors open.
    pub directory: String,
}

impl SshTarget {
    /// Returns the command whose connection outlives servers. It needs the `knot` command.
    pub(super) fn lasting_command(&self) -> String {
        format!("ssh {}.knot", self.login)
    }

    pub(super) fn command(&self) -> String {
        format!("ssh -p {} {}@{}", self.port, self.login, self.bare_host())
    }

    pub(super) fn vscode(&self) -> String {
        format!("vscode://vscode-remote/ssh-remote+{}", self.place())
    }

    pub(super) fn cursor(&self) -> String {
        format!("cursor://vscode-remote/ssh-remote+{}", self.place())
    }

    pub(super) fn zed(&self) -> String {
        format!("zed://ssh/{}", self.place())
    }

    /// Returns the link for the Toolbox App. That for Gateway must name an IDE that the space has already.
    pub(super) fn jetbrains(&self) -> String {
        let Self { login, port, directory, .. } = self;
        let (Ok(host), Ok(user), Ok(path)) = (
            urlencode_strict(self.bare_host()),
            urlencode_strict(login),
            urlencode_strict(directory),
        );
        format!(
            "jetbrains://gateway/ssh/environment?h={}&u={}&p={port}&launchIde=true&projectHint={}",
            host.0, user.0, path.0
        )
    }

    fn place(&self) -> String {
        let Self { login, host, port, directory } = self;
        let Ok(path) = urlencode(directory);
        format!("{login}@{host}:{port}{}", path.0)
    }

    fn bare_host(&self) -> &str {
        self.host.trim_matches(['[', ']'])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_gets_the_address_and_the_directory_in_its_own_syntax() {
        let [login, host, directory] = ["web", "[::1]", "/a b&c"].map(str::to_owned);
        let target = SshTarget { login, host, port: 22, directory };
        assert_eq!(target.lasting_command(), "ssh web.knot");
        assert_eq!(target.command(), "ssh -p 22 web@::1");
        assert_eq!(target.vscode(), "vscode://vscode-remote/ssh-remote+web@[::1]:22/a%20b%26c");
        assert_eq!(target.cursor(), "cursor://vscode-remote/ssh-remote+web@[::1]:22/a%20b%26c");
        assert_eq!(target.zed(), "zed://ssh/web@[::1]:22/a%20b%26c");
        assert_eq!(
            target.jetbrains(),
            "jetbrains://gateway/ssh/environment?h=%3A%3A1&u=web&p=22&launchIde=true&projectHint=%2Fa%20b%26c"
        );
    }
}
