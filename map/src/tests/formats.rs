//! Compares the formats with the golden vectors of the specification, and with the stored fixture.

use std::fs;
use std::path::Path;

use chitchat::testing::for_each_seed;

use super::harness::table_of;
use crate::StorageError;
use crate::exchange::{Role, exchange};
use crate::notice::{Notice, Stage};
use crate::planner::Hello;
use crate::record::{Reading, Record};
use crate::replica::Replica;
use crate::storage::format::{self, Owner};
use crate::table::{PARTS, Table, part_of};
use crate::wire;

const FIXTURE: &[u8] = include_bytes!("../../stored/format-1");

fn specification() -> String {
    fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/internals/map.md")).unwrap()
}

/// Returns the bytes of the block with this name.
fn vector(name: &str) -> Vec<u8> {
    let page = specification();
    let (_, rest) = page.split_once(&format!("```text\n{name}\n")).unwrap();
    let digits = rest.split_once("```").unwrap().0.replace('\n', "");
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
    (0..digits.len()).step_by(2).map(byte).collect()
}

fn records() -> [Record; 3] {
    [
        Record::new(1_800_000_000_000, "acme", Some("100")),
        Record::new(1_800_000_000_001, "initech", None),
        Record::new(1_800_000_000_002, "zürich a=b", Some("")),
    ]
}

fn owner() -> Owner {
    Owner { cluster_id: "prod".into(), name: "limits".into() }
}

fn decode(file: &[u8]) -> Result<Table, StorageError> {
    format::decode(file, &owner(), Reading::new(0), Path::new(""))
}

fn frame(content: &[u8]) -> Vec<u8> {
    [&(content.len() as u32).to_be_bytes(), content].concat()
}

#[test]
fn records_sums_and_notices_match_the_specification() {
    let page = specification();
    for record in records() {
        let row = format!("| `{record}` | `{:016x}` | {} |", record.hash, part_of(&record.key));
        assert!(page.contains(&row), "{row}");
        assert_eq!(Record::parse(&record.to_string()), Some(record));
    }

    let notice = Notice { stage: Stage::Ready, sum: table_of(records()).sum(), callers: 2 };
    assert!(page.contains(&format!("`{notice}`")), "{notice}");
    assert_eq!(Notice::parse(&format!("{notice} later")), Some(notice));
}

#[test]
fn among_equal_stamps_a_tombstone_wins_and_otherwise_the_last_value() {
    let [a, b, tombstone] = [Some("a"), Some("b"), None].map(|value| Record::new(1, "k", value));
    for (loser, winner) in [(&a, &b), (&b, &tombstone)] {
        for order in [[loser, winner], [winner, loser]] {
            let table = table_of(order.map(Record::clone));
            assert_eq!((table.get("k"), table.sum()), (Some(winner), winner.hash));
        }
    }
}

#[test]
fn both_sides_of_an_exchange_send_what_the_specification_says() {
    let mut sums = [0; PARTS];
    records().iter().for_each(|record| sums[part_of(&record.key)] ^= record.hash);
    let sums = sums.map(u64::to_be_bytes).concat();
    let empty = wire::encode_hello(&Hello { stage: Stage::Joining, sum: 0, included: vec![0] });

    let caller = [frame(&vector("hello")), frame(&sums), frame(&vector("batch")), vec![3]].concat();
    let callee = [frame(&empty), frame(&[0; 8 * PARTS]), vec![3], frame(&[])].concat();
    for_each_seed(1, async |_| {
        for (role, table, input, expected) in [
            (Role::Caller, table_of(records()), &callee, &caller),
            (Role::Callee, Table::new(), &caller, &callee),
        ] {
            let replica = Replica::new("n".into(), table, Box::new(|| Reading::new(0)));
            let mut output = Vec::new();
            exchange(&replica, tokio::io::join(&input[..], &mut output), role).await.unwrap();

            assert_eq!(&output, expected);
            assert_eq!(replica.table().sum(), table_of(records()).sum());
        }
    });
}

#[test]
fn the_file_of_format_1_keeps_opening() {
    let table = table_of(records());
    assert!(decode(FIXTURE).unwrap().records().eq(table.records()));
    assert_eq!(format::encode(&table, &owner()), FIXTURE);
    assert_eq!(vector("file"), FIXTURE);
}

#[test]
fn every_cut_and_every_flipped_bit_of_a_file_is_detected() {
    for at in 0..FIXTURE.len() {
        assert!(decode(&FIXTURE[..at]).is_err(), "cut at {at}");
        for bit in 0..8 {
            let mut file = FIXTURE.to_vec();
            file[at] ^= 1 << bit;
            assert!(decode(&file).is_err(), "bit {bit} of byte {at}");
        }
    }
}
