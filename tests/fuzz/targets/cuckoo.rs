//! The headers that CF.LOADCHUNK reads: `kvorum::fuzzing::cuckoo`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| kvorum::fuzzing::cuckoo(input));
