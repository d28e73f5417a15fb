//! The codec on values that real servers have written, on older encodings and on damaged bytes. tests/differential
//! exchanges large values with a running server.

use super::crc::crc64;
use super::fuzzing::check_round_trip;
use super::*;
use crate::rdb::error::DumpError;
use crate::{Dice, HashSecret, MemberHasher};

/// DUMP's replies without their trailers, from Redis 7.4 unless named otherwise.
const RECORDED: &[(&str, &str)] = &[
    ("a compressed string", "00c30a2802616261e01a01016162"),
    ("a list", "12010219190000000500816102dfff02f1881303f290eefe04817802ff"),
    ("an integer set", "0b10040000000200000090eefeff01000000"),
    ("a set", "140c0c00000002008161020101ff"),
    ("a sorted set", "1118180000000400816202842d696e660581610283312e3504ff"),
    ("a hash", "101111000000040081610201018162020201ff"),
    ("a small hash with an expiry", "1900409452a30300001d1d00000006008162020201f400409452a30300000981610201010001ff"),
    ("a large hash with an expiry", "1800409452a30300000300c3094046017878e03900017878c001000161c001010162c002"),
    ("Valkey's hash with an expiry", "16020161c001ffffffffffffffff0162c00200409452a3030000"),
    (
        "RedisBloom 8.8's top-k",
        "07814e8a4af9360f100002030204020204cdccccccccccec3f05c3234040010000e00500042f508a7e01e005126000038507d4cb4017\
         401f00026011400001000005c32d4048010000e00d00042f508a7e03201a08b0d4da644c7f000002200b4000038507d4cb401700b8a0\
         1700014014200005010005047465610005046375700000",
    ),
    (
        "RedisBloom 8.8's t-digest",
        "07814c3212f9360f10000400000000000000400400000000000000000400000000000020400216020402000201040000000000002240\
         040000000000000000040000000000000000040000000000000c40040000000000001c4004000000000000204004000000000000f03f\
         04000000000000184004000000000000f03f04000000000000f03f00",
    ),
    (
        "RedisBloom 8.8's t-digest that has lost its first observation",
        "07814c3212f9360f1000040000000000000040040000000000001c400400000000000022400216020302000201040000000000000840\
         04000000000000000004000000000000000004000000000000204004000000000000224004000000000000000004000000000000f03f\
         04000000000000f03f00",
    ),
    (
        "Redis 8.8's compressed time series",
        "07814d20c1f9360f100905016702000230020202810000082f79cd9000040000000000001c4002080201020002000400000000000000\
         00020105016105016202000202023002070240f702813ff8000000000000020a02800001869f02800001637702813fc999999999999a\
         0209023405c326301129851b706c83a6ffbf6dc5ff3ef7cda16f664000090601bf1ba20080937000e005000100000230020102000281\
         401c00000000000002810000082f79cd900002810000082f79cd900002000281401c0000000000000220022005c30930010000e02300\
         01000000",
    ),
    (
        "Redis 8.8's uncompressed time series",
        "07814d20c1f9360f10090501750205023002010203040000000000001240020202010200020004000000000000000002000200020102\
         010202023005c31430010100e00400014003e0040e011240e0040e200000",
    ),
    (
        "Redis 7.0's stream",
        "130110000000000000000100000000000000013737000000160002010101010181610200010201000100010101040100010101000101\
         018162020101060103010201dfff028178020401ff0203000101030003010167020181ffffffffffffffff0200000000000000010000\
         000000000001badcf0b3a20100000100000000000000020000000000000001badcf0b3a201000001010163badcf0b3a2010000020000\
         000000000001000000000000000100000000000000020000000000000001",
    ),
    (
        "Redis 8.8's stream, after XNACK and XADD IDMP",
        "1b011000000000000000010000000000000001c34045404a074a0000001b000301400007816102000102010020010201010460054009\
         078162020101060103201a06dfff0281780204200909f4bddcf0b3a2010000092013202d0101ff0381000001a2b3f0dcbe0001010300\
         04010167020181ffffffffffffffff020000000000000001000000000000000100000000000000000100000000000000020000000000\
         000001bedcf0b3a201000001010163bedcf0b3a2010000bedcf0b3a20100000100000000000000020000000000000001010000000000\
         00000100000000000000014064406401017001016981000001a2b3f0dcbe000100",
    ),
];

/// Encodings that no server of today writes, each with the plain form of its value.
const OLD: &[(&str, &str)] = &[
    // Ziplists: a, 12, -2 and -70000; two nodes; a => 1 as a hash and as a sorted set.
    ("0a 18 18000000 12000000 0400 000161 03fd 02fefe 03f090eefe ff", "01 04 0161 023132 022d32 062d3730303030"),
    ("0e 02 0e 0e000000 0a000000 0100 000161 ff 0d 0d000000 0a000000 0100 00f1 ff", "01 02 0161 0130"),
    ("0d 10 10000000 0d000000 0200 000161 03f2 ff", "04 01 0161 0131"),
    ("0c 10 10000000 0d000000 0200 000161 03f2 ff", "05 01 0161 000000000000f03f"),
    // A time series of version 0, which has time 1 twice.
    (
        "07 814d20c1f9360f1000 0500 0200 0203 0200 0200 0202 0201 040000000000000000 0201 04000000000000f03f 00",
        "07 814d20c1f9360f1009 0500 0200 0230 0201 0201 04000000000000f03f 0201 0201 0200 0200 040000000000000000 0200 \
         0200 0201 0201 0201 0230 0530 0100000000000000 000000000000f03f \
         0000000000000000000000000000000000000000000000000000000000000000 00",
    ),
    // Scores as text.
    ("03 02 0161 03312e35 0162 fe", "05 02 0161 000000000000f83f 0162 000000000000f07f"),
    // A stream without counters or entries, whose one group has read all.
    ("0f 00 00 0500 01 0167 0500 00 00", "13 00 00 0500 0000 0000 00 01 0167 0500 00 00 00"),
];

/// One node with the entry 1-0, a => 1.
const NODE: &str = "10 0000000000000001 0000000000000000 1c 1c000000 0a00 0101 0001 0101 816102 0001 \
                    0201 0001 0001 0101 0401 ff";
const RAW_ID: &str = "0000000000000001 0000000000000000";
const TIME: &str = "0100000000000000";

fn bytes(hex: &str) -> Vec<u8> {
    let digits = hex.replace(' ', "");
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap()).collect()
}

fn rewrite(hex: &str, expanded_bytes_max: u64) -> Result<Vec<u8>, DumpError> {
    let bytes = bytes(hex);
    let hasher = MemberHasher::new(HashSecret([1; 4]));
    let mut input = Input::new(&bytes, expanded_bytes_max);
    let value = read_value(input.byte()?, Version::VALKEY_9, &mut input, hasher)?;
    assert!(input.is_empty(), "{hex}");
    Ok(write_value(value, usize::MAX).unwrap().0)
}

#[test]
fn the_checksum_is_the_jones_crc() {
    assert_eq!(crc64(b"123456789"), 0xE9C6_D914_C4B8_D9CA);
}

#[test]
fn old_encodings_are_read() {
    for (old, plain) in OLD {
        assert_eq!(rewrite(old, 1000), Ok(bytes(plain)), "{old}");
    }
}

#[test]
fn both_forms_of_a_disputed_size_are_read() {
    let member = "77".repeat(16378);
    for (size, back_size) in [("0a40", "7fff"), ("0b40", "00ffff")] {
        let set =
            format!("14 80 0000{}{} {size}0000 0200 f0fa3f0000 {member} {back_size} 0101 ff", &size[2..], &size[..2]);
        assert_eq!(rewrite(&set, 1 << 20).map(|written| written[..2].to_vec()), Ok(bytes("02 02")), "{back_size}");
    }
}

#[test]
fn recorded_values_are_read_and_no_shorter_part_of_them_is() {
    for (name, hex) in RECORDED {
        assert!(rewrite(hex, 1000).is_ok() && check_round_trip(&bytes(hex)), "{name}");
        assert!((0..hex.len()).step_by(2).all(|len| rewrite(&hex[..len], 1000).is_err()), "{name}");
    }
}

#[test]
fn what_no_command_could_have_made_is_refused() {
    let stream = |rest: &str| format!("13 01 {NODE} {rest}");
    let group = |rest: &str| stream(&format!("01 0100 0100 0000 01 01 0167 0100 01 {rest}"));
    let pending = format!("01 {RAW_ID} {TIME} 01");
    let owner = format!("{TIME} 01 {RAW_ID}");
    assert!(rewrite(&group(&format!("{pending} 01 0163 {owner}")), 1000).is_ok());
    for (why, hex) in [
        ("an empty list", "01 00"),
        ("an empty listpack", "10 07 07000000 0000 ff"),
        ("a member twice", "02 02 0131 c001"),
        ("a field twice", "04 02 0161 0131 0161 0132"),
        ("a field without a value", "10 09 09000000 0100 0101 ff"),
        ("a scored member twice", "03 02 0161 fe 0161 ff"),
        ("a NaN score", "05 01 0161 000000000000f87f"),
        ("a wrong count in a listpack", "14 09 09000000 0200 0101 ff"),
        ("a count beyond the input", "01 81ffffffffffffffff 0161"),
        ("a length beyond the input", "00 81ffffffffffffffff 61"),
        ("a copy from before the start", "00 c3 02 03 2000"),
        ("a module's value", "07 00"),
        ("an entry twice", &format!("13 02 {NODE} {NODE} 02 0100 0100 0000 02 00")),
        ("a wrong length", &stream("02 0100 0100 0000 02 00")),
        ("an entry above the last id", &stream("01 0001 0100 0000 01 00")),
        ("more entries than were added", &stream("01 0100 0100 0000 00 00")),
        ("a group twice", &stream("01 0100 0100 0000 01 02 0167 0100 01 00 00 0167 0100 01 00 00")),
        ("a consumer twice", &group(&format!("00 02 0163 {TIME} 00 0163 {TIME} 00"))),
        ("a pending entry without an owner", &group(&format!("{pending} 00"))),
        ("a pending entry with two owners", &group(&format!("{pending} 02 0163 {owner} 0164 {owner}"))),
        ("an owned entry that is not pending", &group(&format!("00 01 0163 {owner}"))),
    ] {
        assert_eq!(rewrite(hex, 1000), Err(DumpError::Format), "{why}");
    }
}

#[test]
fn a_top_k_or_t_digest_whose_parts_contradict_each_other_is_refused() {
    let doubles = |numbers: &[f64]| -> String {
        numbers.iter().map(|number| format!("04{:016x}", number.to_bits().swap_bytes())).collect()
    };
    let top_k = |dimensions: &str, decay: f64, item: &str| {
        let cell = "00".repeat(8);
        let entry = "00".repeat(24);
        format!("07 814e8a4af9360f1000 {dimensions} {} 0508{cell} 0518{entry} 05{item} 00", doubles(&[decay]))
    };
    // Of compression 1, from 1 to 9, with two centroids.
    let t_digest = |capacity: &str, total: f64, centroids: [f64; 4]| {
        let head = doubles(&[1.0, 1.0, 9.0]);
        let rest = doubles(&[total, 0.0]) + &doubles(&centroids);
        format!("07 814c3212f9360f1000 {head} 02{capacity} 0202 0200 0201 {rest} 00")
    };
    assert!(rewrite(&top_k("0201 0201 0201", 0.9, "026100"), 1000).is_ok());
    assert!(rewrite(&t_digest("10", 2.0, [1.0, 9.0, 1.0, 1.0]), 1000).is_ok());
    for (why, hex) in [
        ("no rows", top_k("0201 0201 0200", 0.9, "026100")),
        ("too few cells", top_k("0201 0202 0201", 0.9, "026100")),
        ("too short a heap", top_k("0202 0201 0201", 0.9, "026100")),
        ("a NaN decay", top_k("0201 0201 0201", f64::NAN, "026100")),
        ("an item without an end", top_k("0201 0201 0201", 0.9, "0161")),
        ("a wrong capacity", t_digest("11", 2.0, [1.0, 9.0, 1.0, 1.0])),
        ("a wrong total", t_digest("10", 5.0, [1.0, 9.0, 1.0, 1.0])),
        ("unsorted means", t_digest("10", 2.0, [9.0, 1.0, 1.0, 1.0])),
        ("a mean above the maximum", t_digest("10", 2.0, [1.0, 10.0, 1.0, 1.0])),
        ("a NaN mean", t_digest("10", 2.0, [f64::NAN, 9.0, 1.0, 1.0])),
        ("a negative weight", t_digest("10", 2.0, [1.0, 9.0, 3.0, -1.0])),
        ("weights that overflow", t_digest("10", 1.8e19, [1.0, 9.0, 9e18, 9e18])),
    ] {
        assert_eq!(rewrite(&hex, 1000), Err(DumpError::Format), "{why}");
    }
}

#[test]
fn expansion_and_output_stop_at_their_limits() {
    // 265 bytes, which count once as decompressed and once as the value.
    let compressed = "00 c3 05 4109 0061 e0ff00";
    assert_eq!(rewrite(compressed, 2 * (265 + 16)).map(|written| written.len()), Ok(3 + 265));
    assert_eq!(rewrite(compressed, 2 * (265 + 16) - 1), Err(DumpError::TooLarge));
    assert_eq!(rewrite("00 c3 02 8020000001 0061", u64::MAX), Err(DumpError::TooLarge));
    let string = crate::AnyValue::String(bytes::Bytes::from(vec![0; 100]).into());
    assert_eq!(write_value(string, 99), None);
}

#[test]
fn mutated_values_are_read_or_refused() {
    let samples: Vec<_> = RECORDED.iter().map(|row| row.1).chain(OLD.iter().map(|row| row.0)).map(bytes).collect();
    let mut dice = Dice::new(1);
    let mut accepted = 0;
    let rounds = 30_000;
    for _ in 0..rounds {
        let mut bytes = samples[dice.below(samples.len())].clone();
        for _ in 0..=dice.below(3) {
            let at = dice.below(bytes.len());
            match dice.below(6) {
                0 => bytes.insert(at, dice.roll() as u8),
                1 => _ = bytes.remove(at),
                2 => bytes[at] = dice.roll() as u8,
                3 => bytes[at] ^= 1 << dice.below(8),
                4 => bytes[at..].iter_mut().take(8).for_each(|byte| *byte = 0xFF),
                _ => bytes[at] = [0, 1, 0x7F, 0x80, 0x81, 0xC3, 0xF0, 0xF4][dice.below(8)],
            }
        }
        accepted += usize::from(check_round_trip(&bytes));
    }
    assert!((rounds / 20..rounds / 2).contains(&accepted), "{accepted} of {rounds} were accepted");
}
