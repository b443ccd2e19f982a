//! Serves files over SFTP.
//!
//! The image's own SFTP server is preferred, because it knows the accounts and file systems of the
//! image best. Without one, the agent serves the files itself.
//!
//! Unlike OpenSSH's server, the agent's never waits to open a FIFO, and a plain rename never
//! replaces a dangling link. It omits no entry from a list, so it fails for a directory that may be
//! read but not entered. It shows times in UTC, and only the names in `/etc/passwd` and
//! `/etc/group`. A session has the status 0 even if its server has failed, because the agent passes
//! on only data.

mod accounts;
mod attributes;
mod files;
mod handles;
mod longname;
mod paths;
pub(crate) mod rescue;
mod server;
mod status;

use std::{
    env,
    path::{Path, PathBuf},
    process::ExitCode,
};

use knot_protocol::agent::{CommandSpec, Refusal, files::OWN_PROGRAM};
use rustix::process::getuid;
use tokio::io::{AsyncReadExt as _, stdin, stdout};
use tokio_util::{io::InspectReader, task::AbortOnDropHandle};

use super::{Disconnected, Refused, Shared, connect::Connection, refuse};
use crate::{
    account::Account,
    interpreter, process,
    program::is_executable,
    stream::{Receiver, Sender},
};

/// Where distributions install OpenSSH's SFTP server.
const SERVER_PATHS: [&str; 5] = [
    "/usr/lib/openssh/sftp-server",
    "/usr/lib/ssh/sftp-server",
    "/usr/libexec/openssh/sftp-server",
    "/usr/libexec/sftp-server",
    "/usr/lib/sftp-server",
];
/// Environment variable of a space with the path of its SFTP server, or `built-in` for the agent's
/// own.
const SERVER_VARIABLE: &str = "SFTP_SERVER";
/// The value of [`SERVER_VARIABLE`] that selects the agent's own server.
const BUILT_IN: &str = "built-in";
/// Size of the buffer between the built-in server and the stream, in each direction.
const BUFFER_SIZE: usize = 256 << 10;

/// The first argument with which the agent runs only its SFTP server.
pub const SFTP_ARGUMENT: &str = "sftp-server";

/// Serves the files of this process's user on stdin and stdout, beginning in the working directory.
pub fn serve_sftp() -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let (Ok(runtime), Ok(home)) = (runtime, env::current_dir()) else { return ExitCode::FAILURE };
    runtime.block_on(server::serve(tokio::io::join(stdin(), stdout()), home));
    runtime.shutdown_background();
    ExitCode::SUCCESS
}

impl Shared {
    /// Serves files until either side ends the stream.
    pub(super) async fn sftp(&self, send: Sender, receive: Receiver) -> Result<(), Disconnected> {
        let context = self.context.clone().with_folder(None);
        let program = match context.resolve(&interpreter::program(&[OWN_PROGRAM])) {
            Ok(program) => program,
            Err(error) => {
                let why = error.to_string();
                return refuse(send, Refused { refusal: Refusal::Failed, why }).await;
            }
        };
        let configured = program.environment.get(std::ffi::OsStr::new(SERVER_VARIABLE));
        let use_built_in = configured.is_some_and(|configured| configured == BUILT_IN);
        let configured = configured.map(PathBuf::from).filter(|path| !path.as_os_str().is_empty());
        let server = configured.or_else(|| {
            let mut known = SERVER_PATHS.into_iter().map(Path::new);
            let found = known.find(|path| is_executable(path));
            // OpenSSH's server refuses to run for a user who has no name.
            let user = context.owner().map_or_else(|| getuid().as_raw(), |(uid, _)| uid);
            found.filter(|_| Account::is_listed(user)).map(Path::to_owned)
        });
        match server.filter(|_| !use_built_in) {
            Some(server) => {
                let spec = interpreter::program(&[server.to_string_lossy()]);
                self.sftp_process(&spec, send, receive).await
            }
            None if context.owner().is_some() => {
                let spec = interpreter::program(&[OWN_PROGRAM, SFTP_ARGUMENT]);
                self.sftp_process(&spec, send, receive).await
            }
            None => {
                let (ours, theirs) = tokio::io::duplex(BUFFER_SIZE);
                let server = tokio::spawn(server::serve(theirs, program.directory));
                let _server = AbortOnDropHandle::new(server);
                let (reader, writer) = tokio::io::split(ours);
                // Even the smallest request can change a file, and the pulse must show that.
                let activity = self.activity.clone();
                let reader = InspectReader::new(reader, move |_: &[u8]| activity.touch());
                let (reader, writer) = (Box::new(reader), Box::new(writer));
                self.proxy(Connection { reader, writer }, send, receive).await
            }
        }
    }

    async fn sftp_process(
        &self,
        spec: &CommandSpec,
        send: Sender,
        receive: Receiver,
    ) -> Result<(), Disconnected> {
        let context = self.context.clone().with_folder(None);
        let process = match process::start(spec, &context, &self.children) {
            Ok(process) => process,
            Err(error) => {
                let why = error.to_string();
                return refuse(send, Refused { refusal: Refusal::Failed, why }).await;
            }
        };
        let process::Process { child: _child, input, output, stderr, .. } = process;
        let _stderr_log = stderr.map(|stderr| {
            AbortOnDropHandle::new(tokio::spawn(async move {
                let mut stderr = stderr;
                let mut buffer = [0; 512];
                while let Ok(n @ 1..) = stderr.read(&mut buffer).await {
                    let output = String::from_utf8_lossy(buffer.get(..n).unwrap_or_default());
                    tracing::debug!(%output, "sftp-server");
                }
            }))
        });
        self.proxy(Connection { reader: output, writer: input }, send, receive).await
    }
}
