//! The parsers of `chitchat-map`.

use chitchat_map::__fuzzing as map;

use crate::memory::growth_of;

/// The record that the participant has before an exchange.
const OWN_RECORD: &str = "1800000000000 4 acme=100";
const NOTICE_LEN: usize = "r 0000000000000000 0000".len();

/// Parses any text as a record and as a notice. A record must have only one encoding, because its
/// hash is that of its text.
pub fn map_text(data: &[u8]) {
    map_text_with(data, map::record);
}

/// Like [`map_text`], with another parser for records.
pub fn map_text_with(data: &[u8], round_trip: impl Fn(&str) -> Option<String>) {
    let Ok(text) = str::from_utf8(data) else { return };
    if let Some(encoded) = round_trip(text) {
        assert_eq!(encoded, text, "a record has two encodings");
    }
    if let Some(encoded) = map::notice(text) {
        assert_eq!(encoded.len(), NOTICE_LEN);
        assert_eq!(map::notice(&encoded), Some(encoded));
    }
}

/// Parses any bytes as a file, after appending their checksum. Saving the result must give a file
/// that loads unchanged, and damage must be detected.
pub fn map_file(data: &[u8]) {
    map_file_with(data, map::file);
}

/// Like [`map_file`], with another parser.
pub fn map_file_with(data: &[u8], round_trip: impl Fn(&[u8]) -> Option<Vec<u8>>) {
    let mut file = [data, &map::hash(data).to_be_bytes()].concat();
    let Some(saved) = within_memory_bound(data, || round_trip(&file)) else { return };
    assert_eq!(round_trip(&saved), Some(saved));

    file[data.len() - 1] ^= 1;
    assert_eq!(round_trip(&file), None, "a damaged file loads");
}

/// Runs both sides of an exchange with a peer that sends any bytes. The table must keep its key, and
/// gain only records that were sent.
pub fn map_exchange(data: &[u8]) {
    map_exchange_with(data, |_| {});
}

/// Like [`map_exchange`], but `damage` can change the resulting records.
pub fn map_exchange_with(data: &[u8], damage: impl Fn(&mut Vec<String>)) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let runtime = runtime.expect("a runtime");

    for is_caller in [false, true] {
        let mut records = within_memory_bound(data, || {
            let stream = tokio::io::join(data, tokio::io::sink());
            runtime.block_on(map::exchange(stream, is_caller, OWN_RECORD))
        });
        damage(&mut records);

        assert!(records.iter().any(|record| record.contains(" 4 acme")), "a key has vanished");
        for record in records.iter().filter(|record| *record != OWN_RECORD) {
            let was_sent = data.windows(record.len()).any(|bytes| bytes == record.as_bytes());
            assert!(was_sent, "{record:?} was never sent");
        }
    }
}

fn within_memory_bound<T>(input: &[u8], parse: impl Fn() -> T) -> T {
    // An empty table and the largest message, and a record for every few bytes.
    let bound = (256 << 10) + 100 * input.len();
    let (parsed, growth) = growth_of(bound, parse);
    assert!(growth <= bound, "{} bytes of input take {growth} bytes", input.len());
    parsed
}
