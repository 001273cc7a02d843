//! See `fuzz_targets::history_file`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| fuzz_targets::history_file(data));
