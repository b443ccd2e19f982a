//! Tests of the packets' bytes. The agent's tests exchange them with OpenSSH.

use super::*;

#[test]
fn names_keep_their_bytes() {
    let request = Request::Rename { from: b"caf\xe9"[..].into(), to: "a".into() };
    let packet = request.encode(7);
    assert_eq!(packet, b"\0\0\0\x12\x12\0\0\0\x07\0\0\0\x04caf\xe9\0\0\0\x01a");
    assert_eq!(Request::decode(Bytes::from(packet).slice(4..)), Ok((7, Some(request))));
}

#[test]
fn an_incomplete_packet_is_invalid() {
    let attributes =
        Attributes { size: Some(1), owner: Some((2, 3)), mode: Some(4), times: Some((5, 6)) };
    let names = vec![Name { name: "a".into(), line: "b".into(), attributes }; 2];
    let response = Response::Names { names };
    let packet = Bytes::from(response.encode(1)).slice(4..);
    for length in 0..packet.len() {
        assert_eq!(Response::decode(packet.slice(..length)), Err(Invalid), "{length}");
    }
    assert_eq!(Response::decode(packet), Ok((1, Some(response))));
    assert_eq!(Response::decode(b"\x68\0\0\0\x01\xff\xff\xff\xff"[..].into()), Err(Invalid));
}

#[test]
fn an_unknown_request_still_has_its_id() {
    for packet in [&b"\x63\0\0\0\x09"[..], b"\xc8\0\0\0\x09\0\0\0\x01x"] {
        assert_eq!(Request::decode(packet.into()), Ok((9, None)));
    }
}

#[tokio::test]
async fn a_long_packet_is_rejected_before_it_is_read() {
    let error = read_packet(&mut &b"\0\x04\0\x01"[..]).await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::InvalidData);
}
