//! The statuses with which the SFTP server reports success and failure.

use std::io;

use bytes::Bytes;
use knot_protocol::sftp::{Code, Invalid, Response, Status};
use rustix::io::Errno;

/// Why a request failed.
#[derive(Debug)]
pub(super) struct Failed(Status);

/// Returns the response to a request that succeeded and has no result.
pub(super) fn success() -> Response {
    Response::Status { status: Status { code: Code::OK, message: "Success".into() } }
}

impl Failed {
    pub(super) fn new(code: Code, message: impl Into<Bytes>) -> Self {
        Self(Status { code, message: message.into() })
    }

    /// Creates the status for the end of a file or directory.
    pub(super) fn end() -> Self {
        Self::new(Code::EOF, "End of file")
    }

    pub(super) fn response(self) -> Response {
        Response::Status { status: self.0 }
    }
}

/// Chooses the code as OpenSSH does. If the code does not name the cause, the message does.
impl From<Errno> for Failed {
    fn from(errno: Errno) -> Self {
        let code = match errno {
            Errno::NOENT | Errno::NOTDIR | Errno::BADF | Errno::LOOP => {
                return Self::new(Code::NO_SUCH_FILE, "No such file");
            }
            Errno::PERM | Errno::ACCESS | Errno::FAULT => {
                return Self::new(Code::PERMISSION_DENIED, "Permission denied");
            }
            Errno::NAMETOOLONG | Errno::INVAL => Code::BAD_MESSAGE,
            Errno::NOSYS => Code::UNSUPPORTED,
            _ => Code::FAILURE,
        };
        Self::new(code, errno.to_string())
    }
}

impl From<io::Error> for Failed {
    fn from(error: io::Error) -> Self {
        Errno::from_io_error(&error).unwrap_or(Errno::IO).into()
    }
}

impl From<Invalid> for Failed {
    fn from(invalid: Invalid) -> Self {
        Self::new(Code::BAD_MESSAGE, invalid.to_string())
    }
}
