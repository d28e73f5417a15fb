//! The stream of an HTTP client: `kvorum::fuzzing::http`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| kvorum::fuzzing::http(input));
