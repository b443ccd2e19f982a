//! GELF messages, which programs in a space send to its agent: plain, compressed and in chunks.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../../knot-agent/src/log_receiver"]
mod log_receiver {
    mod gelf;
    #[allow(dead_code)]
    mod line;
    #[allow(dead_code)]
    mod syslog;

    use std::time::Instant;

    use knot_fuzz::{check_log_line, compressed, gelf_chunk};

    /// Any message becomes at most one line. Compression does not change that line.
    pub fn check_message(message: &[u8]) {
        let parsed = gelf::parse(message);
        parsed.iter().for_each(|line| check_log_line(line));
        if parsed.is_some() && message.starts_with(b"{") {
            for compressed in compressed(message) {
                assert_eq!(gelf::parse(&compressed), parsed);
            }
        }
    }

    /// Any datagrams yield messages of limited length, and no more bytes than have arrived.
    pub fn check_datagrams(data: &[u8]) {
        let (mut chunks, now) = (gelf::Chunks::default(), Instant::now());
        let mut total = 0;
        for datagram in data.split(|byte| *byte == b'\n') {
            let Some(message) = chunks.add(datagram, now) else { continue };
            assert!(message.len() <= line::MAX_MESSAGE_LEN.max(datagram.len()));
            gelf::parse(&message).iter().for_each(|line| check_log_line(line));
            total += message.len();
        }
        assert!(total <= data.len());
    }

    /// Chunks yield their message with the last one, in any order and between those of another
    /// message. The first bytes choose the number of chunks and their order.
    pub fn check_chunks(data: &[u8]) {
        let [count, message @ ..] = data else { return };
        if message.len() > line::MAX_MESSAGE_LEN {
            return;
        }
        let size = message.len().div_ceil(usize::from(count % 128) + 1).max(1);
        let mut parts: Vec<_> = (0..).zip(message.chunks(size)).collect();
        parts.sort_by_key(|(number, _)| message[usize::from(*number)]);
        let count = u8::try_from(parts.len()).expect("there are at most 128 chunks");
        let (mut chunks, now) = (gelf::Chunks::default(), Instant::now());
        for (sent, (number, part)) in (1..).zip(parts) {
            assert_eq!(chunks.add(&gelf_chunk(2, 0, 2, b"other"), now), None);
            let complete = chunks.add(&gelf_chunk(1, number, count, part), now);
            assert_eq!(complete.as_deref(), (count == sent).then_some(message));
        }
    }
}

fuzz_target!(|data: &[u8]| {
    log_receiver::check_message(data);
    log_receiver::check_datagrams(data);
    log_receiver::check_chunks(data);
});
