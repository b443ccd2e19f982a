//! SFTP packets: requests to the agent, and responses to `knot cp`.
#![no_main]

use bytes::Bytes;
use knot_protocol::sftp::{Request, Response, read_packet, unpack};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let mut stream = data;
    while let Ok(packet) = knot_fuzz::poll_ready(read_packet(&mut stream)) {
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
});
