//! JSON as scripts decode it: `kvorum::fuzzing::cjson`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| kvorum::fuzzing::cjson(input));
