//! The fields of SFTP packets.

use std::ops::BitOr;

use bytes::Bytes;

/// A packet is incomplete or too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid SFTP packet")]
pub struct Invalid;

/// A value in a packet.
pub trait Field: Sized {
    /// Appends the value to a packet.
    fn put(&self, to: &mut Vec<u8>);

    /// Removes a value from the start of `from`.
    ///
    /// # Errors
    /// Fails if the value is incomplete.
    fn take(from: &mut Bytes) -> Result<Self, Invalid>;
}

/// Joins values, without their number.
pub fn pack<T: Field>(values: impl IntoIterator<Item = T>) -> Bytes {
    let mut packed = Vec::new();
    values.into_iter().for_each(|value| value.put(&mut packed));
    packed.into()
}

/// Splits the result of [`pack`].
///
/// # Errors
/// Fails if the last value is incomplete.
pub fn unpack<T: Field>(mut packed: Bytes) -> Result<Vec<T>, Invalid> {
    std::iter::from_fn(|| (!packed.is_empty()).then(|| T::take(&mut packed))).collect()
}

macro_rules! numbers {
    ($($type:ty: $get:ident),*) => {$(
        impl Field for $type {
            fn put(&self, to: &mut Vec<u8>) {
                to.extend_from_slice(&self.to_be_bytes());
            }

            fn take(from: &mut Bytes) -> Result<Self, Invalid> {
                bytes::Buf::$get(from).map_err(|_| Invalid)
            }
        }
    )*};
}

numbers!(u8: try_get_u8, u32: try_get_u32, u64: try_get_u64);

fn put_length(length: usize, to: &mut Vec<u8>) {
    u32::try_from(length).unwrap_or(u32::MAX).put(to);
}

impl Field for Bytes {
    fn put(&self, to: &mut Vec<u8>) {
        put_length(self.len(), to);
        to.extend_from_slice(self);
    }

    fn take(from: &mut Bytes) -> Result<Self, Invalid> {
        let length = u32::take(from)? as usize;
        if length > from.len() { Err(Invalid) } else { Ok(from.split_to(length)) }
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    fn put(&self, to: &mut Vec<u8>) {
        self.0.put(to);
        self.1.put(to);
    }

    fn take(from: &mut Bytes) -> Result<Self, Invalid> {
        Ok((A::take(from)?, B::take(from)?))
    }
}

impl<T: Field> Field for Vec<T> {
    fn put(&self, to: &mut Vec<u8>) {
        put_length(self.len(), to);
        self.iter().for_each(|value| value.put(to));
    }

    fn take(from: &mut Bytes) -> Result<Self, Invalid> {
        // The sender chooses the count, so it must not decide how much memory is reserved.
        let mut values = Self::new();
        for _ in 0..u32::take(from)? {
            values.push(T::take(from)?);
        }
        Ok(values)
    }
}

/// All remaining bytes of a packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rest(pub Bytes);

impl Field for Rest {
    fn put(&self, to: &mut Vec<u8>) {
        to.extend_from_slice(&self.0);
    }

    fn take(from: &mut Bytes) -> Result<Self, Invalid> {
        Ok(Self(std::mem::take(from)))
    }
}

/// How to open a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenFlags(u32);

impl OpenFlags {
    /// Allow reads.
    pub const READ: Self = Self(1);
    /// Allow writes.
    pub const WRITE: Self = Self(2);
    /// Write at the end, whatever the offset.
    pub const APPEND: Self = Self(4);
    /// Create the file if it does not exist.
    pub const CREATE: Self = Self(8);
    /// Discard the content.
    pub const TRUNCATE: Self = Self(16);
    /// With [`OpenFlags::CREATE`], fail if the name exists.
    pub const EXCLUSIVE: Self = Self(32);

    /// Whether all of these flags are set.
    pub fn contains(self, flags: Self) -> bool {
        self.0 & flags.0 == flags.0
    }
}

impl BitOr for OpenFlags {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl Field for OpenFlags {
    fn put(&self, to: &mut Vec<u8>) {
        self.0.put(to);
    }

    fn take(from: &mut Bytes) -> Result<Self, Invalid> {
        u32::take(from).map(Self)
    }
}

/// The type of a file, as far as a copy depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// A regular file.
    File,
    /// A directory.
    Directory,
    /// A symbolic link.
    Link,
    /// A socket, a FIFO or a device.
    Special,
}

impl FileKind {
    /// Returns the type in an `st_mode`. It is a number of four bits, not a set of flags.
    pub fn of(mode: u32) -> Self {
        match mode & 0o170_000 {
            0o100_000 => Self::File,
            0o040_000 => Self::Directory,
            0o120_000 => Self::Link,
            _ => Self::Special,
        }
    }
}

/// The attributes of a file that a packet states.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    /// The length in bytes.
    pub size: Option<u64>,
    /// The ids of the user and the group.
    pub owner: Option<(u32, u32)>,
    /// The type and the permissions, as in `st_mode`.
    pub mode: Option<u32>,
    /// The times of the last access and the last modification, in seconds since 1970.
    pub times: Option<(u32, u32)>,
}

impl Attributes {
    const SIZE: u32 = 1;
    const OWNER: u32 = 2;
    const MODE: u32 = 4;
    const TIMES: u32 = 8;
    const EXTENDED: u32 = 1 << 31;

    /// Returns the type of the file, if the attributes include it.
    pub fn kind(&self) -> Option<FileKind> {
        self.mode.map(FileKind::of)
    }
}

impl Field for Attributes {
    fn put(&self, to: &mut Vec<u8>) {
        let Self { size, owner, mode, times } = self;
        let flags = size.map_or(0, |_| Self::SIZE)
            | owner.map_or(0, |_| Self::OWNER)
            | mode.map_or(0, |_| Self::MODE)
            | times.map_or(0, |_| Self::TIMES);
        flags.put(to);
        size.iter().for_each(|size| size.put(to));
        owner.iter().for_each(|owner| owner.put(to));
        mode.iter().for_each(|mode| mode.put(to));
        times.iter().for_each(|times| times.put(to));
    }

    fn take(from: &mut Bytes) -> Result<Self, Invalid> {
        fn take_if<T: Field>(flag: u32, from: &mut Bytes) -> Result<Option<T>, Invalid> {
            (flag != 0).then(|| T::take(from)).transpose()
        }
        let flags = u32::take(from)?;
        let attributes = Self {
            size: take_if(flags & Self::SIZE, from)?,
            owner: take_if(flags & Self::OWNER, from)?,
            mode: take_if(flags & Self::MODE, from)?,
            times: take_if(flags & Self::TIMES, from)?,
        };
        take_if::<Vec<(Bytes, Bytes)>>(flags & Self::EXTENDED, from)?;
        Ok(attributes)
    }
}

/// An entry of a directory, or a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Name {
    /// The name or path.
    pub name: Bytes,
    /// The entry's line in `ls -l`.
    pub line: Bytes,
    /// The attributes of the entry itself, even if it is a link.
    pub attributes: Attributes,
}

impl Field for Name {
    fn put(&self, to: &mut Vec<u8>) {
        self.name.put(to);
        self.line.put(to);
        self.attributes.put(to);
    }

    fn take(from: &mut Bytes) -> Result<Self, Invalid> {
        let (name, line) = Field::take(from)?;
        Ok(Self { name, line, attributes: Field::take(from)? })
    }
}

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Code(u32);

impl Code {
    /// Success.
    pub const OK: Self = Self(0);
    /// The end of a file or directory.
    pub const EOF: Self = Self(1);
    /// The path leads nowhere.
    pub const NO_SUCH_FILE: Self = Self(2);
    /// The user may not do this.
    pub const PERMISSION_DENIED: Self = Self(3);
    /// Any failure without a code of its own.
    pub const FAILURE: Self = Self(4);
    /// An argument is invalid.
    pub const BAD_MESSAGE: Self = Self(5);
    /// The server does not know the request.
    pub const UNSUPPORTED: Self = Self(8);
}

/// The outcome of a request, with a message for users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The outcome.
    pub code: Code,
    /// The message. It may be empty, or contain any bytes.
    pub message: Bytes,
}

impl Field for Status {
    fn put(&self, to: &mut Vec<u8>) {
        self.code.0.put(to);
        self.message.put(to);
        // The language of the message.
        Bytes::new().put(to);
    }

    fn take(from: &mut Bytes) -> Result<Self, Invalid> {
        // Some servers omit the message.
        Ok(Self { code: Code(u32::take(from)?), message: Field::take(from).unwrap_or_default() })
    }
}
