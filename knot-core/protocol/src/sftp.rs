//! Packets of SFTP version 3, with OpenSSH's extensions.
//!
//! The agent's file server and `knot cp` use them. Paths and names are bytes, as in Linux: a
//! conversion to UTF-8 would give two files the same name.
//!
//! A packet is its length, a type, a number and fields. The number is the id of a request, which
//! the response repeats. In [`Request::Init`] and [`Response::Version`], it is the [`VERSION`].

mod fields;
#[cfg(test)]
mod tests;

use std::io;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _};

pub use self::fields::{
    Attributes, Code, Field, FileKind, Invalid, Name, OpenFlags, Rest, Status, pack, unpack,
};

/// The version of the protocol.
pub const VERSION: u32 = 3;
/// Maximum length of a packet, in bytes, as in OpenSSH.
pub const MAX_PACKET: usize = 256 << 10;
/// Maximum number of bytes in one read or write, as in OpenSSH.
pub const MAX_DATA: u32 = 255 << 10;
/// Maximum length of a path in Linux, in bytes.
pub const MAX_PATH: usize = 4_095;

/// Name of the extension [`Request::PosixRename`].
pub const POSIX_RENAME: &str = "posix-rename@openssh.com";
/// Name of the extension [`Request::Limits`].
pub const LIMITS: &str = "limits@openssh.com";

/// Type of the requests that begin with the name of an extension.
const EXTENDED: u8 = 200;

/// Declares an enum of packets. Each variant has its type and fields; an extension also has its
/// name and version.
macro_rules! packets {
    ($(#[$doc:meta])* $enum:ident {$(
        $(#[$variant_doc:meta])*
        $variant:ident $({ $($field:ident: $type:ty),* })? = $kind:expr $(, $name:expr, $version:expr)?;
    )*}) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[allow(missing_docs, reason = "each variant describes its fields")]
        pub enum $enum {$(
            $(#[$variant_doc])*
            $variant $({ $($field: $type),* })?,
        )*}

        impl $enum {
            /// Names and versions of the extensions among these packets.
            pub const EXTENSIONS: &[(&str, &str)] = &[$($(($name, $version),)?)*];

            /// Returns the packet with this number, including its length.
            pub fn encode(&self, number: u32) -> Vec<u8> {
                let mut packet = vec![0; 4];
                match self {$(
                    Self::$variant $({ $($field),* })? => {
                        packet.push($kind);
                        number.put(&mut packet);
                        $(Bytes::from($name).put(&mut packet);)?
                        $($($field.put(&mut packet);)*)?
                    }
                )*}
                let length = u32::try_from(packet.len() - 4).unwrap_or(u32::MAX);
                if let Some(start) = packet.first_chunk_mut() {
                    *start = length.to_be_bytes();
                }
                packet
            }

            /// Parses a packet from [`read_packet`]. Returns its number, and its content unless the
            /// type or the extension is unknown. Ignores bytes after the last field.
            ///
            /// # Errors
            /// Fails if a field is incomplete.
            pub fn decode(mut packet: Bytes) -> Result<(u32, Option<Self>), Invalid> {
                let from = &mut packet;
                let (kind, number) = (u8::take(from)?, u32::take(from)?);
                let _extension = if kind == EXTENDED { Bytes::take(from)? } else { Bytes::new() };
                $(if kind == $kind $(&& _extension == $name)? {
                    let content = Self::$variant $({ $($field: Field::take(from)?),* })?;
                    return Ok((number, Some(content)));
                })*
                Ok((number, None))
            }
        }
    };
}

packets! {
    /// A packet from a client. The response is a status, unless the variant names another one.
    Request {
        /// The first packet. Returns the version.
        Init = 1;
        /// Opens a file, and returns a handle. A new file gets the mode in the attributes.
        Open { path: Bytes, flags: OpenFlags, attributes: Attributes } = 3;
        /// Closes a file or directory.
        Close { handle: Bytes } = 4;
        /// Returns at most `length` bytes of data, or [`Code::EOF`].
        Read { handle: Bytes, offset: u64, length: u32 } = 5;
        /// Writes to a file.
        Write { handle: Bytes, offset: u64, data: Bytes } = 6;
        /// Returns attributes, without following a link.
        Lstat { path: Bytes } = 7;
        /// Returns the attributes of an open file.
        Fstat { handle: Bytes } = 8;
        /// Sets attributes.
        Setstat { path: Bytes, attributes: Attributes } = 9;
        /// Sets attributes of an open file.
        Fsetstat { handle: Bytes, attributes: Attributes } = 10;
        /// Opens a directory, and returns a handle.
        Opendir { path: Bytes } = 11;
        /// Returns the next names of a directory, or [`Code::EOF`].
        Readdir { handle: Bytes } = 12;
        /// Removes an entry that is not a directory.
        Remove { path: Bytes } = 13;
        /// Creates a directory.
        Mkdir { path: Bytes, attributes: Attributes } = 14;
        /// Removes an empty directory.
        Rmdir { path: Bytes } = 15;
        /// Returns one name: the absolute path without links. Its last part need not exist.
        Realpath { path: Bytes } = 16;
        /// Returns attributes.
        Stat { path: Bytes } = 17;
        /// Renames an entry, unless the new name exists.
        Rename { from: Bytes, to: Bytes } = 18;
        /// Returns one name: the target of a link.
        Readlink { path: Bytes } = 19;
        /// Creates a link. The target comes first, as in OpenSSH, which contradicts the draft.
        Symlink { target: Bytes, path: Bytes } = 20;
        /// Renames an entry, and replaces an existing one.
        PosixRename { from: Bytes, to: Bytes } = EXTENDED, POSIX_RENAME, "1";
        /// Returns the eleven numbers of `statvfs`.
        Statvfs { path: Bytes } = EXTENDED, "statvfs@openssh.com", "2";
        /// Returns the same numbers for an open file.
        Fstatvfs { handle: Bytes } = EXTENDED, "fstatvfs@openssh.com", "2";
        /// Creates a hard link.
        Hardlink { from: Bytes, to: Bytes } = EXTENDED, "hardlink@openssh.com", "1";
        /// Waits until a file is on disk.
        Fsync { handle: Bytes } = EXTENDED, "fsync@openssh.com", "1";
        /// Sets attributes, without following a link.
        Lsetstat { path: Bytes, attributes: Attributes } = EXTENDED, "lsetstat@openssh.com", "1";
        /// Returns four maximums: for the lengths of packets, reads and writes, and for handles.
        Limits = EXTENDED, LIMITS, "1";
        /// Like [`Request::Realpath`], but expands `~` and `~user` first.
        ExpandPath { path: Bytes } = EXTENDED, "expand-path@openssh.com", "1";
        /// Copies `length` bytes between open files, or all remaining ones if it is 0.
        CopyData { from: Bytes, from_offset: u64, length: u64, to: Bytes, to_offset: u64 }
            = EXTENDED, "copy-data", "1";
        /// Returns one name: the home directory of a user, or the own one if `user` is empty.
        HomeDirectory { user: Bytes } = EXTENDED, "home-directory", "1";
        /// Returns the names for two [packed](pack) lists of ids, as two packed lists.
        UsersAndGroups { users: Bytes, groups: Bytes }
            = EXTENDED, "users-groups-by-id@openssh.com", "1";
    }
}

packets! {
    /// A packet from a server.
    Response {
        /// The first packet, with the name and the version of each extension, [packed](pack).
        Version { extensions: Rest } = 2;
        /// Success or failure.
        Status { status: Status } = 101;
        /// The handle of an open file or directory.
        Handle { handle: Bytes } = 102;
        /// Bytes of a file.
        Data { data: Bytes } = 103;
        /// Entries of a directory, or one path.
        Names { names: Vec<Name> } = 104;
        /// The attributes of a file.
        Attributes { attributes: Attributes } = 105;
        /// The values that an extension returns, [packed](pack).
        Extended { values: Rest } = 201;
    }
}

/// Reads one packet, and returns it without its length.
///
/// # Errors
/// Fails at the end of the stream, and if the packet is longer than [`MAX_PACKET`].
pub async fn read_packet(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
    let length = reader.read_u32().await? as usize;
    if length > MAX_PACKET {
        return Err(io::Error::new(io::ErrorKind::InvalidData, Invalid));
    }
    let mut packet = BytesMut::zeroed(length);
    reader.read_exact(&mut packet).await?;
    Ok(packet.freeze())
}
