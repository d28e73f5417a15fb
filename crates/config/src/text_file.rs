//! The one reader of config, password and PEM files. They are UTF-8, or UTF-16 with a byte order mark.
//!
//! § Bytes that are not text become U+FFFD, because a comment may be in any encoding. A caller that takes a value from
//! such a file must check [`TextFile::is_lossy`]. ACL files are bytes, and are not read here.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

pub(super) const BYTE_ORDER_MARK: &str = "\u{feff}";

pub struct TextFile {
    /// Without the byte order mark.
    pub text: String,
    /// Whether `text` has U+FFFD in place of some bytes.
    pub is_lossy: bool,
    encoding: &'static Encoding,
    bytes: Vec<u8>,
}

impl TextFile {
    /// Blocks.
    pub fn read(path: &Path, bytes_max: u64) -> io::Result<Self> {
        let mut bytes = Vec::new();
        if File::open(path)?.take(bytes_max + 1).read_to_end(&mut bytes)? as u64 > bytes_max {
            let size =
                if bytes_max < 1 << 20 { format!("{} KB", bytes_max >> 10) } else { format!("{} MB", bytes_max >> 20) };
            return Err(io::Error::other(format!("the file may have at most {size}")));
        }
        Ok(Self::of_bytes(bytes))
    }

    fn of_bytes(bytes: Vec<u8>) -> Self {
        let (text, encoding, is_lossy) = UTF_8.decode(&bytes);
        Self { text: text.into_owned(), is_lossy, encoding, bytes }
    }

    /// The byte order mark, if the file is UTF-8 and begins with one. Otherwise empty.
    pub fn utf8_mark(&self) -> &'static str {
        if self.bytes.starts_with(BYTE_ORDER_MARK.as_bytes()) { BYTE_ORDER_MARK } else { "" }
    }

    /// An edited text in this file's encoding. In UTF-8, comments that were not text get their bytes back.
    pub fn encode(&self, text: &str) -> Vec<u8> {
        let units = BYTE_ORDER_MARK.encode_utf16().chain(text.encode_utf16());
        if self.encoding == UTF_16LE {
            return units.flat_map(u16::to_le_bytes).collect();
        }
        if self.encoding == UTF_16BE {
            return units.flat_map(u16::to_be_bytes).collect();
        }
        let lines = self.bytes.split(|byte| matches!(byte, b'\r' | b'\n'));
        let mut originals = lines.filter(|line| str::from_utf8(line).is_err()).peekable();
        let mut bytes = Vec::new();
        for line in [self.utf8_mark(), text].concat().split_inclusive(['\r', '\n']) {
            let (content, end) = line.split_at(line.trim_end_matches(['\r', '\n']).len());
            let original = originals.next_if(|original| String::from_utf8_lossy(original) == content);
            bytes.extend_from_slice(original.unwrap_or(content.as_bytes()));
            bytes.extend_from_slice(end.as_bytes());
        }
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_keeps_the_encoding_and_the_bytes_of_comments() {
        let table: [(&[u8], &[u8]); 5] = [
            (b"1\n", b"2\n"),
            (b"\xef\xbb\xbf1\r\n", b"\xef\xbb\xbf2\r\n"),
            (b"\xef\xbb\xbf#\xfc\r\n1\r#\xe4\n#\xe2\x82", b"\xef\xbb\xbf#\xfc\r\n2\r#\xe4\n#\xe2\x82"),
            (b"\xff\xfe1\0\xfc\0", b"\xff\xfe2\0\xfc\0"),
            (b"\xfe\xff\x001\0\xfc", b"\xfe\xff\x002\0\xfc"),
        ];
        for (before, after) in table {
            let file = TextFile::of_bytes(before.to_vec());
            assert!(!file.text.contains(BYTE_ORDER_MARK));
            assert_eq!(file.encode(&file.text.replace('1', "2")), after);
        }
    }
}
