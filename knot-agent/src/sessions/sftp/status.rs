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

/// Chooses code and message as OpenSSH does, but names the cause where it only says "Failure".
impl From<Errno> for Failed {
    fn from(errno: Errno) -> Self {
        match errno {
            Errno::NOENT | Errno::NOTDIR | Errno::BADF | Errno::LOOP => {
                Self::new(Code::NO_SUCH_FILE, "No such file")
            }
            Errno::PERM | Errno::ACCESS | Errno::FAULT => {
                Self::new(Code::PERMISSION_DENIED, "Permission denied")
            }
            Errno::NAMETOOLONG | Errno::INVAL => Self::new(Code::BAD_MESSAGE, "Bad message"),
            Errno::NOSYS => Self::new(Code::UNSUPPORTED, "Operation unsupported"),
            _ => Self::new(Code::FAILURE, errno.to_string()),
        }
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
