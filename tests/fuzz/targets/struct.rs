//! Formats and records of scripts' `struct` library: `kvorum::fuzzing::structs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| kvorum::fuzzing::structs(input));
