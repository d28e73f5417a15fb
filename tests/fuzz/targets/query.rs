//! The queries of FT.SEARCH and the definitions of FT.CREATE: `kvorum::fuzzing::query`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| kvorum::fuzzing::query(input));
