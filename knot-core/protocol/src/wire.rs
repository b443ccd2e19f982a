//! Encoding of everything that leaves a process: CBOR items in length-prefixed frames.
//!
//! Items are CBOR (RFC 8949). Structs are maps with field names, so a later version can add a field
//! and older versions skip it. A frame is a 4-byte big-endian length and that many bytes; the
//! length is checked against a limit before any memory is allocated. No other module names a CBOR
//! crate.

mod decoder;
mod item;
pub mod versions;

use std::io;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Maximum length of a frame between servers, in bytes: 4 MiB. Fixed by the protocol.
pub const MAX_PEER_FRAME: usize = 4 << 20;
/// Maximum length of a frame between a server and an agent, in bytes: 128 KiB. Fixed by the
/// protocol.
pub const MAX_AGENT_FRAME: usize = 128 << 10;
/// Maximum length of a frame from a peer that has not authenticated yet, in bytes: 16 KiB.
pub const MAX_UNAUTHENTICATED_FRAME: usize = 16 << 10;

/// Length of the header, in bytes. It holds the length of the frame.
const HEADER: usize = 4;
/// CBOR for an empty byte string ([RFC 8949](https://www.rfc-editor.org/rfc/rfc8949), section 3.1).
const EMPTY_BYTES: u8 = 0x40;
/// First byte of a CBOR byte string whose length follows in 4 bytes.
const LONG_BYTES: u8 = 0x5a;

/// An error while encoding, decoding, reading or writing a value.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The bytes are not the CBOR item that was expected.
    #[error("malformed CBOR: {0}")]
    Malformed(#[source] serde_cbor::Error),
    /// The item has a variant that this version does not know.
    #[error("message from a newer version: {0}")]
    Unknown(#[source] serde_cbor::Error),
    /// The value cannot be written as CBOR.
    #[error("not encodable as CBOR: {0}")]
    Unencodable(#[source] serde_cbor::Error),
    /// The frame is longer than the limit.
    #[error("frame too long: {length} bytes, the limit is {limit}")]
    TooLong {
        /// The length of the frame, in bytes.
        length: usize,
        /// The limit of this stream, in bytes.
        limit: usize,
    },
    /// The stream failed, or ended inside a frame.
    #[error("stream failed: {0}")]
    Stream(#[from] io::Error),
}

/// Encodes one value.
pub fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, Error> {
    serde_cbor::to_vec(value).map_err(Error::Unencodable)
}

/// Decodes one value, which must span all of `bytes` and may borrow from them.
pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Error> {
    decoder::decode(bytes, item::Strings::Compact).map_err(unreadable)
}

/// Like [`decode`], and also accepts the strings that JSON has for values such as UUIDs and addresses.
pub fn decode_readable<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Error> {
    decoder::decode(bytes, item::Strings::Readable).map_err(unreadable)
}

fn unreadable(error: serde_cbor::Error) -> Error {
    // serde reports the kind of an error only in its message.
    if error.to_string().starts_with("unknown variant") {
        Error::Unknown(error)
    } else {
        Error::Malformed(error)
    }
}

/// Encodes one value as a frame.
pub fn encode_frame<T: Serialize>(value: &T, limit: usize) -> Result<Vec<u8>, Error> {
    let mut bytes = vec![0; HEADER];
    serde_cbor::to_writer(&mut bytes, value).map_err(Error::Unencodable)?;
    let length = bytes.len() - HEADER;
    set_header(&mut bytes, length, limit)?;
    Ok(bytes)
}

/// Encodes a frame up to its last item, a byte string of `length` bytes, which the caller appends.
///
/// `empty` is the value with an empty byte string in that place.
pub fn encode_head<T: Serialize>(empty: &T, length: usize, limit: usize) -> Result<Vec<u8>, Error> {
    let mut head = encode_frame(empty, limit)?;
    if head.pop() != Some(EMPTY_BYTES) {
        return Err(Error::Unencodable(serde::ser::Error::custom(
            "the value does not end with a byte string",
        )));
    }
    head.push(LONG_BYTES);
    head.extend_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
    let total = (head.len() - HEADER).saturating_add(length);
    set_header(&mut head, total, limit)?;
    Ok(head)
}

fn set_header(frame: &mut [u8], length: usize, limit: usize) -> Result<(), Error> {
    if length > limit {
        return Err(Error::TooLong { length, limit });
    }
    if let Some(header) = frame.get_mut(..HEADER) {
        header.copy_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
    }
    Ok(())
}

/// Writes one value as a frame.
pub async fn write_frame<W, T>(stream: &mut W, value: &T, limit: usize) -> Result<(), Error>
where
    W: AsyncWrite + Unpin,
    T: Serialize,
{
    let bytes = encode_frame(value, limit)?;
    stream.write_all(&bytes).await?;
    Ok(())
}

/// Writes a value that ends with a byte string as a frame, without copying the bytes.
///
/// `empty` is the value with an empty byte string as its last item; `data` takes its place.
pub async fn write_data_frame<W, T>(
    stream: &mut W,
    empty: &T,
    data: &[u8],
    limit: usize,
) -> Result<(), Error>
where
    W: AsyncWrite + Unpin,
    T: Serialize,
{
    stream.write_all(&encode_head(empty, data.len(), limit)?).await?;
    stream.write_all(data).await?;
    Ok(())
}

/// Reads one frame and decodes it. Returns `None` if the stream ends before a frame begins.
///
/// Not cancel-safe: dropping the future loses a partly read frame.
pub async fn read_frame<R, T>(stream: &mut R, limit: usize) -> Result<Option<T>, Error>
where
    R: AsyncRead + Unpin,
    T: DeserializeOwned,
{
    read_raw(stream, limit).await?.map(|frame| decode(&frame)).transpose()
}

/// Like [`read_frame`], but skips frames from a newer version. For streams of messages; a request
/// or reply that is unknown must fail instead.
pub async fn read_known_frame<R, T>(stream: &mut R, limit: usize) -> Result<Option<T>, Error>
where
    R: AsyncRead + Unpin,
    T: DeserializeOwned,
{
    loop {
        match read_frame(stream, limit).await {
            Err(Error::Unknown(_)) => {}
            other => return other,
        }
    }
}

/// Reads one frame without decoding it. Returns `None` if the stream ends before a frame begins.
///
/// Not cancel-safe: dropping the future loses a partly read frame.
pub async fn read_raw<R: AsyncRead + Unpin>(
    stream: &mut R,
    limit: usize,
) -> Result<Option<Bytes>, Error> {
    let mut header = [0; HEADER];
    let mut filled = 0;
    while filled < header.len() {
        let rest = header.get_mut(filled..).unwrap_or_default();
        match stream.read(rest).await? {
            0 if filled == 0 => return Ok(None),
            0 => return Err(Error::Stream(io::ErrorKind::UnexpectedEof.into())),
            n => filled += n,
        }
    }
    let length = usize::try_from(u32::from_be_bytes(header)).unwrap_or(usize::MAX);
    if length > limit {
        return Err(Error::TooLong { length, limit });
    }
    let mut frame = BytesMut::with_capacity(length);
    while frame.len() < length {
        let rest = (length - frame.len()) as u64;
        if (&mut *stream).take(rest).read_buf(&mut frame).await? == 0 {
            return Err(Error::Stream(io::ErrorKind::UnexpectedEof.into()));
        }
    }
    Ok(Some(frame.freeze()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frames_round_trip() {
        let mut bytes = Vec::new();
        write_frame(&mut bytes, &("space", 7_u32), 64).await.unwrap();
        let mut stream = bytes.as_slice();
        let back: Option<(String, u32)> = read_frame(&mut stream, 64).await.unwrap();
        assert_eq!(back, Some(("space".to_owned(), 7)));
        let end: Option<(String, u32)> = read_frame(&mut stream, 64).await.unwrap();
        assert_eq!(end, None);
    }

    #[tokio::test]
    async fn a_frame_over_the_limit_is_rejected_before_allocation() {
        let mut stream: &[u8] = &[0xff, 0xff, 0xff, 0xff, 0];
        let result = read_frame::<_, u32>(&mut stream, MAX_PEER_FRAME).await;
        assert!(matches!(result, Err(Error::TooLong { length: 0xffff_ffff, .. })));
    }

    #[tokio::test]
    async fn a_stream_that_ends_inside_a_frame_is_an_error() {
        let mut stream: &[u8] = &[0, 0, 0, 9, 1];
        assert!(matches!(read_frame::<_, u32>(&mut stream, 64).await, Err(Error::Stream(_))));
        let mut stream: &[u8] = &[0, 0];
        assert!(matches!(read_frame::<_, u32>(&mut stream, 64).await, Err(Error::Stream(_))));
    }

    #[tokio::test]
    async fn data_frames_decode_like_ordinary_frames() {
        for length in [0, 1, 300, 70_000] {
            let data = vec![7; length];
            let value = |data| ("output", Bytes::from(data));
            let mut bytes = Vec::new();
            write_data_frame(&mut bytes, &value(Vec::new()), &data, 80_000).await.unwrap();
            let mut stream = bytes.as_slice();
            let back: Option<(String, Bytes)> = read_frame(&mut stream, 80_000).await.unwrap();
            assert_eq!(back, Some(("output".to_owned(), data.into())));
            assert!(stream.is_empty());
        }
        assert!(matches!(
            encode_head(&Bytes::new(), 60, 64),
            Err(Error::TooLong { length: 65, .. })
        ));
        assert!(matches!(encode_head(&"text", 1, 64), Err(Error::Unencodable(_))));
    }

    #[tokio::test]
    async fn unknown_variants_are_skipped_but_malformed_ones_are_not() {
        #[derive(Serialize)]
        enum Newer {
            Unit,
            Content(u8),
            Known { added: u8 },
            Changed(u8),
        }
        #[derive(Debug, Deserialize)]
        enum Older {
            Known {},
            Changed {},
        }
        let frames = [Newer::Unit, Newer::Content(1), Newer::Known { added: 1 }, Newer::Changed(1)];
        let bytes = frames.map(|frame| encode_frame(&frame, 64).unwrap()).concat();
        let mut stream = bytes.as_slice();
        assert!(matches!(read_known_frame(&mut stream, 64).await, Ok(Some(Older::Known {}))));
        assert!(matches!(
            read_known_frame::<_, Older>(&mut stream, 64).await,
            Err(Error::Malformed(_))
        ));
    }

    #[test]
    fn deep_nesting_is_rejected() {
        let bytes = vec![0x81; 100_000];
        assert!(matches!(decode::<Vec<u8>>(&bytes), Err(Error::Malformed(_))));
    }
}
