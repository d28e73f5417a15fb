//! The commands of a followed Redis or an append-only file: `kvorum::fuzzing::redis_stream`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| kvorum::fuzzing::redis_stream(input));
