//! Values as RESTORE reads them: `kvorum::fuzzing::rdb`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| kvorum::fuzzing::rdb(input));
