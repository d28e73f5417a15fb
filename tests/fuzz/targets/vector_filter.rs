//! The filters of VSIM: `kvorum::fuzzing::vector_filter`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| kvorum::fuzzing::vector_filter(input));
