//! MessagePack as scripts unpack it: `kvorum::fuzzing::cmsgpack`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| kvorum::fuzzing::cmsgpack(input));
