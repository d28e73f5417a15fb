//! The headers that BF.LOADCHUNK reads: `kvorum::fuzzing::bloom`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| kvorum::fuzzing::bloom(input));
