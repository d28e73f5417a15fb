//! Cases with the results that Redis gives, and the cases in which ours differ on purpose.

use super::harness::check;

fn check_transcript(transcript: &str) {
    let lines: Vec<&str> = transcript.lines().filter(|line| !line.starts_with('#')).collect();
    assert!(!lines.is_empty());
    check(&lines.chunks(2).map(|case| (case[0], case[1].trim_start())).collect::<Vec<_>>());
}

#[test]
fn cjson_answers_as_in_redis() {
    check_transcript(include_str!("cjson.txt"));
}

#[test]
fn cmsgpack_answers_as_in_redis() {
    check_transcript(include_str!("cmsgpack.txt"));
}

#[test]
fn struct_answers_as_in_redis() {
    check_transcript(include_str!("struct.txt"));
}

#[test]
fn bit_answers_as_in_redis() {
    check_transcript(include_str!("bit.txt"));
}

#[test]
fn settings_last_until_the_script_ends() {
    check(&[
        ("cjson.encode_number_precision(2), cjson.encode(1.234), cjson.decode_max_depth(1)", "2, '1.2', 1"),
        ("cjson.encode(1.234), cjson.decode_max_depth()", "'1.234', 1000"),
    ]);
}

#[test]
fn a_changed_array_metatable_does_not_reach_later_calls() {
    check(&[(
        "local json = cjson.new() json.decode_array_with_array_mt(true)
         getmetatable(json.decode('[]')).__is_cjson_array = nil
         return json.encode(json.decode('[]'))",
        "'[]'",
    )]);
}

#[test]
fn a_map_key_that_lua_forbids_is_refused() {
    check(&[
        (r"cmsgpack.unpack('\129\192\1')", "error: at the call: table index is nil"),
        (r"cmsgpack.unpack('\129\202\255\255\255\255\1')", "error: at the call: table index is NaN"),
    ]);
}

/// Redis garbles most such values when it extends their sign.
#[test]
fn signed_integers_of_more_than_eight_bytes_survive() {
    check(&[("struct.unpack('i9>i12', struct.pack('i9>i12', 1000, -2^40))", "1000, -1099511627776, 22")]);
}
