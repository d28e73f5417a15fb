//! The bytes of a run's requests. `run.rs` decides which request is sent when.
//!
//! Hot path. Everything but a key's digits is encoded once, so that a request allocates nothing.

use crate::options::Options;

pub struct Encoder {
    key_bytes: usize,
    /// The length line before a key.
    key_head: Vec<u8>,
    /// The array's length and the name of GET or MGET.
    read_head: Vec<u8>,
    set_head: Vec<u8>,
    /// The value and the expiry.
    set_tail: Vec<u8>,
}

impl Encoder {
    pub fn new(options: &Options) -> Encoder {
        let read_head = match options.mget_keys {
            Some(count) => format!("*{}\r\n{}", count.get() + 1, bulk("MGET")),
            None => format!("*2\r\n{}", bulk("GET")),
        };
        let mut set_words = vec!["x".repeat(options.value_bytes)];
        if let Some(expiry_ms) = options.expiry_ms {
            set_words.extend(["PX".to_owned(), expiry_ms.to_string()]);
        }
        Encoder {
            key_bytes: options.key_bytes,
            key_head: format!("${}\r\n", options.key_bytes).into_bytes(),
            read_head: read_head.into_bytes(),
            set_head: format!("*{}\r\n{}", set_words.len() + 2, bulk("SET")).into_bytes(),
            set_tail: set_words.iter().map(|word| bulk(word)).collect::<String>().into_bytes(),
        }
    }

    /// A GET takes one key's number, and an MGET as many as `--mget` says.
    pub fn append_read(&self, out: &mut Vec<u8>, numbers: impl IntoIterator<Item = u32>) {
        out.extend_from_slice(&self.read_head);
        for number in numbers {
            self.append_bulk_key(out, number);
        }
    }

    pub fn append_set(&self, out: &mut Vec<u8>, number: u32) {
        out.extend_from_slice(&self.set_head);
        self.append_bulk_key(out, number);
        out.extend_from_slice(&self.set_tail);
    }

    pub fn append_memcached_get(&self, out: &mut Vec<u8>, number: u32) {
        out.extend_from_slice(b"mg ");
        append_key(out, number, self.key_bytes);
        out.extend_from_slice(b" v\r\n");
    }

    fn append_bulk_key(&self, out: &mut Vec<u8>, number: u32) {
        out.extend_from_slice(&self.key_head);
        append_key(out, number, self.key_bytes);
        out.extend_from_slice(b"\r\n");
    }
}

/// Any command. This allocates, so encode a command once and keep the bytes.
pub fn encode(words: &[impl AsRef<str>]) -> Vec<u8> {
    let bulks = words.iter().map(|word| bulk(word.as_ref()));
    format!("*{}\r\n{}", words.len(), bulks.collect::<String>()).into_bytes()
}

/// `key:` and the number with zeros before it.
pub fn append_key(out: &mut Vec<u8>, mut number: u32, size: usize) {
    out.extend_from_slice(b"key:");
    let start = out.len();
    out.resize(start + size - 4, b'0');
    for digit in out[start..].iter_mut().rev().take(10) {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

fn bulk(word: &str) -> String {
    format!("${}\r\n{word}\r\n", word.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoder(flags: &str) -> Encoder {
        Encoder::new(&Options::parse(flags.split(' ').map(str::to_owned)).unwrap())
    }

    #[test]
    fn a_set_has_an_expiry_only_if_one_is_given() {
        let mut out = Vec::new();
        encoder("--value-bytes 2").append_set(&mut out, 7);
        assert_eq!(out, encode(&["SET", "key:000000000007", "xx"]));
        out.clear();
        encoder("--value-bytes 2 --expiry-ms 500").append_set(&mut out, 7);
        assert_eq!(out, encode(&["SET", "key:000000000007", "xx", "PX", "500"]));
    }

    #[test]
    fn a_read_is_a_get_or_an_mget() {
        let mut out = Vec::new();
        encoder("--key-bytes 14").append_read(&mut out, [7]);
        assert_eq!(out, b"*2\r\n$3\r\nGET\r\n$14\r\nkey:0000000007\r\n");
        out.clear();
        encoder("--mget 2").append_read(&mut out, [7, 8]);
        assert_eq!(out, encode(&["MGET", "key:000000000007", "key:000000000008"]));
    }

    #[test]
    fn keys_are_padded_with_zeros() {
        for (number, size, expected) in
            [(0, 14, "key:0000000000"), (42, 16, "key:000000000042"), (u32::MAX, 14, "key:4294967295")]
        {
            let mut key = Vec::new();
            append_key(&mut key, number, size);
            assert_eq!(String::from_utf8_lossy(&key), expected);
        }
    }
}
