//! RDB files as an import reads them: `kvorum::fuzzing::rdb_file`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| kvorum::fuzzing::rdb_file(input));
