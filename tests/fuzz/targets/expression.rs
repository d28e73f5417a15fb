//! The expressions of FT.AGGREGATE: `kvorum::fuzzing::expression`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| kvorum::fuzzing::expression(input));
