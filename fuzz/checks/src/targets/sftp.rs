//! SFTP packets: requests to the agent, and responses to `knot cp`.

use bytes::Bytes;
use knot_protocol::sftp::{Request, Response, read_packet, unpack};

pub fn check(data: &[u8]) {
    let mut stream = data;
    while let Ok(packet) = crate::poll_ready(read_packet(&mut stream)) {
        if let Ok((id, Some(request))) = Request::decode(packet.clone()) {
            let encoded = Bytes::from(request.encode(id)).slice(4..);
            assert_eq!(Request::decode(encoded), Ok((id, Some(request))));
        }
        if let Ok((id, Some(response))) = Response::decode(packet.clone()) {
            let encoded = Bytes::from(response.encode(id)).slice(4..);
            assert_eq!(Response::decode(encoded), Ok((id, Some(response))));
        }
        unpack::<(Bytes, Bytes)>(packet).ok();
    }
}
