//! Finds the blocks of a snapshot (`io.rs`) in chunks that arrive one by one. Damaged bytes give errors, never panics.

use std::io;
use std::path::Path;

use bytes::{Buf, Bytes, BytesMut};
use tokio::sync::mpsc;

use crate::snapshot::io::{BLOCK_BYTES_MAX, SnapshotReader};

/// The length of the magic, of a block's head and of an end mark.
const MARK_BYTES: usize = 8;

pub struct Arriving {
    chunks: mpsc::Receiver<Bytes>,
    /// What is left of the last chunk.
    rest: Bytes,
    block_count: u32,
}

impl Arriving {
    /// Also returns the feature level that the snapshot was written at.
    pub async fn open(chunks: mpsc::Receiver<Bytes>) -> io::Result<(Self, u16)> {
        let mut arriving = Self { chunks, rest: Bytes::new(), block_count: 0 };
        let magic = arriving.take(MARK_BYTES).await?.reader();
        Ok((arriving, SnapshotReader::for_salvage(Box::new(magic), Path::new("from the leader"))?.level()))
    }

    /// `None` at the end of a part.
    pub async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let mut head = self.take(MARK_BYTES).await?;
        let length = head.get_u32_le();
        let check = head.get_u32_le();
        if length == 0 && check == std::mem::take(&mut self.block_count) {
            return Ok(None);
        }
        if (1..=BLOCK_BYTES_MAX).contains(&length) {
            let block = self.take(length as usize).await?;
            self.block_count += 1;
            if crc32fast::hash(&block) == check {
                return Ok(Some(block));
            }
        }
        Err(io::Error::new(io::ErrorKind::InvalidData, "a block of the snapshot is damaged"))
    }

    /// Waits until more bytes arrive or the transfer ends.
    pub async fn has_more(&mut self) -> bool {
        while self.rest.is_empty() {
            let Some(chunk) = self.chunks.recv().await else { return false };
            self.rest = chunk;
        }
        true
    }

    /// Whether no further chunk will be sent.
    pub fn has_ended(&self) -> bool {
        self.chunks.is_closed()
    }

    async fn take(&mut self, length: usize) -> io::Result<Bytes> {
        if length <= self.rest.len() {
            return Ok(self.rest.split_to(length));
        }
        let mut joined = BytesMut::with_capacity(length);
        while joined.len() < length {
            if !self.has_more().await {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            joined.extend_from_slice(&self.rest.split_to(self.rest.len().min(length - joined.len())));
        }
        Ok(joined.freeze())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::io::{put_block, put_end, put_magic};

    async fn blocks_of(bytes: &[u8], chunk_bytes: usize) -> io::Result<Vec<Bytes>> {
        let (sender, chunks) = mpsc::channel(100);
        bytes.chunks(chunk_bytes).for_each(|chunk| sender.try_send(Bytes::copy_from_slice(chunk)).unwrap());
        drop(sender);
        let (mut arriving, _) = Arriving::open(chunks).await?;
        let mut blocks = Vec::new();
        while let Some(block) = arriving.next().await? {
            blocks.push(block);
        }
        Ok(blocks)
    }

    #[tokio::test]
    async fn blocks_are_found_wherever_chunks_end_and_any_cut_or_damage_is_an_error() {
        let mut bytes = BytesMut::new();
        let blocks = ["one", "the second block"];
        put_magic(&mut bytes, 4);
        blocks.iter().for_each(|block| put_block(&mut bytes, |out| out.extend_from_slice(block.as_bytes())));
        put_end(&mut bytes, 2);
        for at in 0..bytes.len() {
            assert_eq!(blocks_of(&bytes, at + 1).await.unwrap(), blocks);
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x80;
            assert!(blocks_of(&bytes[..at], 5).await.is_err() && blocks_of(&damaged, 5).await.is_err(), "byte {at}");
        }
    }
}
