//! LZF decompression. The input is a sequence of these:
//!
//! ```text
//! 000nnnnn | n + 1 bytes              the bytes themselves
//! nnnddddd | dddddddd                 n + 2 bytes from d + 1 bytes back
//! 111ddddd | nnnnnnnn | dddddddd      n + 9 bytes from d + 1 bytes back
//! ```

/// `None` unless `input` decompresses to exactly `len` bytes.
pub fn decompress(mut input: &[u8], len: usize) -> Option<Vec<u8>> {
    let mut output = Vec::new();
    while let Some(&control) = input.split_off_first() {
        let mut count = usize::from(control >> 5);
        let low_bits = usize::from(control & 0x1F);
        if count == 0 {
            output.extend_from_slice(input.split_off(..=low_bits)?);
        } else {
            if count == 7 {
                count += usize::from(*input.split_off_first()?);
            }
            let distance = (low_bits << 8 | usize::from(*input.split_off_first()?)) + 1;
            let start = output.len().checked_sub(distance)?;
            let end = output.len() + count + 2;
            // A copy that overlaps its source repeats it.
            while output.len() < end {
                output.extend_from_within(start..output.len().min(start + end - output.len()));
            }
        }
        if output.len() > len {
            return None;
        }
    }
    output.shrink_to_fit();
    (output.len() == len).then_some(output)
}
