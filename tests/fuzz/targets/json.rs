//! JSON paths and documents: `kvorum::fuzzing::json`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| kvorum::fuzzing::json(input));
