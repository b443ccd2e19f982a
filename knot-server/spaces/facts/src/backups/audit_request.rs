//! Lets any part of a server request an audit of its keepers.

use knot_core::replica::Replica;
use tokio::sync::Notify;

/// The signal for which the audits of this server wait.
#[derive(Default)]
pub struct AuditRequest(pub Notify);

/// Makes this server check soon which snapshots its keepers still have.
pub fn request_audit(replica: &Replica) {
    replica.shared(AuditRequest::default).0.notify_one();
}
