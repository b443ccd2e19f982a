//! Signs a user in at a port of a space. The port has a host name of its own, to which browsers
//! never send knot's session cookie. So a short-lived *ticket* takes the session there, and a
//! *pass* keeps it in a cookie of that host.
//!
//! Both name the session that they come from, and are valid as long as the session is. Every server
//! can verify them, and none stores them.

use std::time::Duration;

use knot_core::{
    clock::Timestamp,
    id::Id,
    model::{Space, User},
};
use sha2::{Digest as _, Sha256};

use super::{Credential, Fields, Keys, LEEWAY, NoKey, keys::Purpose};

/// How long a browser may take from knot's pages to the port.
const TICKET_LIFETIME: Duration = Duration::from_secs(60);

/// A port of a space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SpacePort {
    /// The space.
    pub space: Id<Space>,
    /// Its port.
    pub port: u16,
}

impl SpacePort {
    fn bytes(self) -> [u8; 18] {
        let mut bytes = [0; 18];
        let fields = self.space.uuid().into_bytes().into_iter().chain(self.port.to_be_bytes());
        bytes.iter_mut().zip(fields).for_each(|(to, from)| *to = from);
        bytes
    }
}

/// Returns a ticket for a port. Only the browser and host name of `binding` can use it.
///
/// # Errors
/// This server has not received a session key yet.
pub fn ticket(
    keys: &Keys,
    session: &Credential,
    port: SpacePort,
    binding: [u8; 16],
    now: Timestamp,
) -> Result<String, NoKey> {
    let until = now.plus(TICKET_LIFETIME).0.to_be_bytes();
    let payload = [&encode_session(session)[..], &port.bytes(), &until, &binding].concat();
    keys.sign(Purpose::PortTicket, &payload)
}

/// Returns the session in a ticket, if the ticket is for this port and binding and has not expired.
pub fn read_ticket(
    keys: &Keys,
    text: &str,
    port: SpacePort,
    binding: [u8; 16],
    now: Timestamp,
) -> Option<Credential> {
    let payload = keys.verify(Purpose::PortTicket, text).ok()?;
    let mut fields = Fields(&payload);
    let session = decode_session(&mut fields)?;
    let same_port = fields.take()? == port.bytes();
    let until = fields.time()?;
    (same_port && now <= until.plus(LEEWAY) && fields.take()? == binding).then_some(session)
}

/// Returns what binds a ticket to one browser and one host name: a hash of the host name and of
/// `state`, a random string that only this browser has.
pub fn binding(state: &str, host: &str) -> [u8; 16] {
    let hash = Sha256::digest(format!("{state}\0{host}"));
    let mut binding = [0; 16];
    binding.iter_mut().zip(hash).for_each(|(to, from)| *to = from);
    binding
}

/// Returns the value of the cookie that gives access to a port for as long as the session is valid.
///
/// # Errors
/// This server has not received a session key yet.
pub fn pass(keys: &Keys, session: &Credential, port: SpacePort) -> Result<String, NoKey> {
    keys.sign(Purpose::PortPass, &[&encode_session(session)[..], &port.bytes()].concat())
}

/// Returns the session that a pass comes from, if the pass is for this port.
pub fn read_pass(keys: &Keys, text: &str, port: SpacePort) -> Option<Credential> {
    let payload = keys.verify(Purpose::PortPass, text).ok()?;
    let mut fields = Fields(&payload);
    let session = decode_session(&mut fields)?;
    (fields.take()? == port.bytes()).then_some(session)
}

/// Returns the key with which a user's editor encrypts its state for another host name. It is the same on every
/// server, and no server accepts it for anything.
///
/// # Errors
/// This server has not received a session key yet.
pub fn editor_key(keys: &Keys, user: Id<User>, space: Id<Space>) -> Result<[u8; 32], NoKey> {
    let payload = [user.uuid().into_bytes(), space.uuid().into_bytes()].concat();
    Ok(Sha256::digest(keys.sign(Purpose::EditorKey, &payload)?).into())
}

/// Encodes a session. Requests with another credential need neither ticket nor pass, so such a
/// credential becomes a session that nobody accepts.
fn encode_session(session: &Credential) -> Vec<u8> {
    let (basis, until, id, key, factors) = match *session {
        Credential::Session { basis, until, id, key, factors, .. } => {
            (basis, until, id, key, factors)
        }
        _ => Default::default(),
    };
    let user = *session.user().uuid().as_bytes();
    let (basis, until, key) = (basis.to_bytes(), until.0.to_be_bytes(), *key.uuid().as_bytes());
    [&user[..], &basis, &until, &id, &key, &factors.to_bytes()].concat()
}

fn decode_session(fields: &mut Fields<'_>) -> Option<Credential> {
    Some(Credential::Session {
        user: fields.id()?,
        basis: fields.basis()?,
        until: fields.time()?,
        id: fields.take()?,
        key: fields.id()?,
        factors: fields.factors()?,
    })
}
