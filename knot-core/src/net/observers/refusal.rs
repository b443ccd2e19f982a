//! Why a member ends an observer's connection, and the close codes that carry the reason.

use quinn::{Connection, ConnectionError, VarInt};

use crate::net::{
    peer::CLOSE_STOPPING,
    tls::{KeyStatus, rejection_reason},
};

const CLOSE_UNAVAILABLE: u32 = 16;
const CLOSE_DENIED: u32 = 17;
const CLOSE_REVOKED: u32 = 18;
const CLOSE_BEHIND: u32 = 19;
/// QUIC's close codes for TLS alerts (RFC 9001, section 4.8).
const TLS_ALERTS: std::ops::Range<u64> = 0x100..0x200;

/// The reason for which a member does not serve an observer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    /// The member cannot serve the observer at the moment.
    #[error("{0}")]
    Unavailable(String),
    /// The member will not serve the observer until a grant or a program changes.
    #[error("{0}")]
    Denied(String),
    /// The grant was deleted.
    #[error("the ticket was revoked")]
    Revoked,
    /// The member lacks more of what the observer has seen than it is willing to keep track of.
    #[error("the member is too far behind this observer")]
    Behind,
    /// The member stops cleanly.
    #[error("this server is stopping")]
    Stopping,
}

impl Refusal {
    /// Returns the reason for a stream that ended, or that carried something unexpected.
    pub(crate) fn broken() -> Self {
        Self::Unavailable("the stream ended, or broke the protocol".to_owned())
    }

    pub(in crate::net) fn close(&self, connection: &Connection) {
        let code = match self {
            Self::Unavailable(_) => VarInt::from_u32(CLOSE_UNAVAILABLE),
            Self::Denied(_) => VarInt::from_u32(CLOSE_DENIED),
            Self::Revoked => VarInt::from_u32(CLOSE_REVOKED),
            Self::Behind => VarInt::from_u32(CLOSE_BEHIND),
            Self::Stopping => CLOSE_STOPPING,
        };
        connection.close(code, self.to_string().as_bytes());
    }
}

/// Interprets the end of a connection, on the observer's side.
impl From<ConnectionError> for Refusal {
    fn from(error: ConnectionError) -> Self {
        let denied = |reason: &str| Self::Denied(reason.to_owned());
        match &error {
            _ if rejection_reason(&error) == Some(KeyStatus::Removed) => Self::Revoked,
            ConnectionError::ApplicationClosed(close) => {
                let reason = String::from_utf8_lossy(&close.reason).into_owned();
                match u32::try_from(close.error_code.into_inner()) {
                    Ok(CLOSE_DENIED) => Self::Denied(reason),
                    Ok(CLOSE_REVOKED) => Self::Revoked,
                    Ok(CLOSE_BEHIND) => Self::Behind,
                    _ if close.error_code == CLOSE_STOPPING => Self::Stopping,
                    _ => Self::Unavailable(reason),
                }
            }
            ConnectionError::ConnectionClosed(close)
                if TLS_ALERTS.contains(&close.error_code.into()) =>
            {
                denied("it does not know the ticket, or serves no observers; use a new ticket")
            }
            ConnectionError::TransportError(own) if TLS_ALERTS.contains(&own.code.into()) => {
                denied("it is not a known member of the ticket's cluster; use a new ticket")
            }
            _ => Self::Unavailable(error.to_string()),
        }
    }
}
