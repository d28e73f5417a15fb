//! The property that the fuzz target and the mutation test check.

use super::format::FileError;
use super::reader::{FileReader, Record};

/// Any bytes are read as a file or refused. A reader that skips values finds the same end in a file, and a file
/// without its last byte is refused. Returns whether the bytes were a file.
pub fn check_any_bytes(bytes: &[u8]) -> bool {
    let decode_all = || -> Result<u64, FileError> {
        let mut reader = FileReader::new(bytes)?;
        while let Some(record) = reader.next_record()? {
            if let Record::Key(key) = record {
                let decoded = key.decode();
                assert_eq!(key.check().is_ok(), decoded.is_ok());
                decoded?;
            }
        }
        Ok(reader.offset())
    };
    let Ok(end) = decode_all() else { return false };
    assert_eq!(find_end(bytes).ok(), Some(end));
    assert!(matches!(find_end(&bytes[..end as usize - 1]), Err(FileError::Truncated { .. })));
    true
}

fn find_end(bytes: &[u8]) -> Result<u64, FileError> {
    let mut reader = FileReader::new(bytes)?.without_values();
    while reader.next_record()?.is_some() {}
    Ok(reader.offset())
}
