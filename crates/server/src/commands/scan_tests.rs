//! Tests of SCAN: its words and its cursor.

use futures_util::FutureExt;
use kvorum_protocol::{OwnedArgs, Protocol};

use super::*;
use crate::per_group::merge;

/// A request made of words without spaces.
fn with_args<T>(text: &str, check: impl FnOnce(&Args<'_>) -> T) -> T {
    check(&OwnedArgs::from_words(&text.split(' ').collect::<Vec<_>>()).args())
}

fn refused(text: &str) -> WireError {
    with_args(text, |args| parse(args).expect_err(text))
}

fn key(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

#[test]
fn options_are_read_in_any_order_and_case() {
    with_args("SCAN 17 type String COUNT 5 match a*", |args| {
        let options = parse(args).unwrap();
        let expected = ScanOptions {
            cursor: 17,
            count: 5,
            filter: KeyFilter { database: 0, pattern: Some(b"a*"), type_name: Some(b"String") },
        };
        assert_eq!(options, expected);
    });
    with_args("SCAN ", |args| assert_eq!(parse(args).unwrap().cursor, 0));
    with_args("SCAN 0 TYPE hash", |args| assert_eq!(parse(args).unwrap().filter.type_name, Some(&b"hash"[..])));
    with_args("SCAN 0 COUNT 9223372036854775807", |args| assert_eq!(parse(args).unwrap().count, SCAN_KEYS_MAX));
}

#[test]
fn malformed_scans_are_refused_as_redis_refuses_them() {
    for text in ["SCAN x", "SCAN -", "SCAN 18446744073709551616", "SCAN 1x"] {
        assert_eq!(refused(text), WireError::InvalidCursor, "{text}");
    }
    for text in ["SCAN 0 COUNT", "SCAN 0 COUNT 0", "SCAN 0 COUNT -1", "SCAN 0 NOVALUES 1", "SCAN 0 MATCH"] {
        assert_eq!(refused(text), WireError::Syntax, "{text}");
    }
    assert_eq!(refused("SCAN 0 COUNT x"), WireError::NotAnInteger);
}

#[test]
fn a_slice_of_several_groups_ends_where_the_first_of_them_ends() {
    // Key slots: bar 5061, foo 12182.
    let near = Slice { keys: vec![key("bar")], next: 6000 << 32 };
    let far = Slice { keys: vec![key("foo")], next: 13000 << 32 };
    let merged = merge(vec![far, near]);
    assert_eq!(merged, Slice { keys: vec![key("bar")], next: 6000 << 32 }, "foo is found again by the next slice");
    let ended = Slice { keys: vec![key("bar")], next: 0 };
    let far = Slice { keys: vec![key("foo")], next: (12182 << 32) | 7 };
    assert_eq!(merge(vec![ended, far]), Slice { keys: vec![key("bar"), key("foo")], next: (12182 << 32) | 7 });
    assert_eq!(merge(Vec::new()), Slice { keys: Vec::new(), next: 0 });
}

#[test]
fn keys_that_make_too_large_a_reply_are_refused() {
    let long = Bytes::from(vec![b'k'; 16 << 20]);
    let append = |count| append_keys(vec![long.clone(); count], &mut Reply::new(Protocol::Resp2), 1 << 30);
    assert_eq!(append(63), Ok(()));
    assert_eq!(append(64), Err(WireError::TooManyKeys), "a gigabyte, and the lengths");
}

#[test]
fn a_cursor_carries_mark_and_position_and_fits_a_double() {
    let mark = (1 << 18) - 1;
    for tag in [0, 1, 0xFFF] {
        for hash in [0, tag, 0x1000 | tag, 0xFFFF_F000 | tag] {
            for key_slot in [0, 16383] {
                let position = key_slot << 32 | u64::from(hash);
                let cursor = cursor_of(mark, position, tag);
                assert!(cursor < 1 << 53, "{cursor}");
                assert_eq!((cursor >> MARK_SHIFT, position_of(cursor, tag)), (mark, position));
            }
        }
    }
    assert_eq!(position_of((1 << PLACE_BITS) - 1, 5), 0xFFFF_F005, "stays in its key slot");
}

#[test]
fn a_cursor_that_was_never_given_ends_a_scan() {
    for text in ["SCAN -1", "SCAN 18446744073709551615"] {
        let scanned =
            with_args(text, |args| collect(&parse(args).unwrap(), &ScanMarks::default(), Vec::new()).now_or_never());
        assert!(matches!(scanned, Some(Ok(Slice { keys, next: 0 })) if keys.is_empty()), "{text}");
    }
}
