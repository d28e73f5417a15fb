//! The filters of time series: `kvorum::fuzzing::label_filter`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| kvorum::fuzzing::label_filter(input));
