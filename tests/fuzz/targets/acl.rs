//! ACL rules and ACL files: `kvorum::fuzzing::acl`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| kvorum::fuzzing::acl(input));
