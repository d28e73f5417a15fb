//! Damaged and missing files: the loss of durable data is detected, and a write that a crash cut short is dropped.

use super::*;
use crate::log::format::{
    BATCH_HEADER_BYTES, BatchHeader, SEGMENT_HEADER_BYTES, SegmentHeader, read_segment_header, seal,
};

/// Removes the durable LSN file, as if the process had ended before the file was updated.
fn forget_durable(disk: &MemoryDisk) {
    disk.remove(&Path::new(DIRECTORY).join(durable_lsn::FILE)).expect("is there");
}

/// Writes five acknowledged entries to one segment. Returns the disk, the segment's path, and its length without the
/// trailing zeros.
async fn five_entries() -> (MemoryDisk, PathBuf, usize) {
    let disk = MemoryDisk::default();
    let (node_log, _) = open(&disk, Fsync::Always).expect("opens");
    let mut replica = Replica::new(&node_log, KEYS[1]);
    for index in 0..5 {
        let bytes = format!("entry {index}").into_bytes();
        replica.append(vec![entry(log_id(1, index), bytes)], Fsync::Always).await.expect("queued");
        replica.listen_to_all().await;
    }
    let killed = disk.after_kill();
    forget_durable(&killed);
    let path = segments(&killed).remove(0);
    let bytes = killed.read(&path).expect("reads");
    (killed, path, bytes.iter().rposition(|byte| *byte != 0).expect("not empty") + 1)
}

#[tokio::test]
async fn a_flipped_bit_is_refused_before_the_last_recorded_durable_batch_and_dropped_behind_it() {
    let (whole, path, length) = five_entries().await;
    let last_batch = length - (32 + 17 + 24 + 1 + "entry 4".len());
    for position in 0..length {
        for bit in [1, 128] {
            let disk = whole.after_kill();
            disk.damage(&path, |bytes| bytes[position] ^= bit);
            let opened = open(&disk, Fsync::Always);
            match opened {
                Err(LogError::Corrupt { .. } | LogError::Foreign { .. }) if position < last_batch => (),
                Ok((node_log, recovered)) if position >= last_batch => {
                    assert!(recovered.is_in_doubt, "bit {bit} of byte {position}");
                    let dropped = recovered.dropped_tail.expect("reported");
                    assert_eq!((dropped.offset, dropped.bytes), (last_batch as u64, (length - last_batch) as u64));
                    assert_eq!(node_log.group(KEYS[1].0, KEYS[1].1).last_log_id(), Some(log_id(1, 3)));
                }
                Err(error) => panic!("bit {bit} of byte {position}: {error}"),
                Ok(_) => panic!("bit {bit} of byte {position}: damage was taken for a torn tail"),
            }
        }
    }
}

/// § The segments alone cannot tell a damaged last batch from a torn one. That takes the durable LSN file.
#[tokio::test]
async fn what_was_acknowledged_at_the_end_of_a_log_that_rested_is_missed() {
    let disk = MemoryDisk::default();
    let (node_log, _) = open(&disk, Fsync::Always).expect("opens");
    let mut replica = Replica::new(&node_log, KEYS[1]);
    for index in 0..6 {
        replica.append(vec![entry(log_id(1, index), vec![1; 300])], Fsync::Always).await.expect("queued");
        replica.listen_to_all().await;
    }
    let directory = Path::new(DIRECTORY);
    let end = replay(&disk.after_kill(), directory, u64::MAX, &[]).expect("reads").end.lsn;
    while durable_lsn::read(&disk, directory).expect("reads") < end {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let killed = disk.after_kill();
    node_log.close();
    let end = replay(&disk, directory, u64::MAX, &[]).expect("reads").end.lsn;
    assert_eq!(durable_lsn::read(&disk, directory).expect("reads"), end, "a stop waits for nothing");
    let segments = segments(&killed);
    let newest = segments.last().expect("there is one");
    let bytes = killed.read(newest).expect("reads");
    let last = bytes.iter().rposition(|byte| *byte != 0).expect("not empty");
    for name in ["a flipped bit", "zeros", "no newest segment"] {
        let disk = killed.after_kill();
        match name {
            "a flipped bit" => disk.damage(newest, |bytes| bytes[last] ^= 1),
            "zeros" => disk.damage(newest, |bytes| bytes[last - 300..].fill(0)),
            _ => disk.remove(newest).expect("removes"),
        }
        for start in 0..2 {
            let opened = open(&disk, Fsync::Always).map(|_| ());
            assert!(matches!(opened, Err(LogError::Corrupt { .. })), "{name}, start {start}: {opened:?}");
        }
    }
    open(&killed, Fsync::Always).expect("without damage it opens");
}

#[tokio::test]
async fn a_segment_that_is_missing_is_noticed() {
    let disk = MemoryDisk::default();
    let (node_log, _) = open(&disk, Fsync::Always).expect("opens");
    let mut replica = Replica::new(&node_log, KEYS[1]);
    for index in 0..30 {
        replica.append(vec![entry(log_id(1, index), vec![1; 200])], Fsync::Always).await.expect("queued");
        replica.listen_to_all().await;
    }
    drop((node_log, replica));
    let segments = segments(&disk);
    assert!(segments.len() > 3);
    for (number, segment) in segments[..segments.len() - 1].iter().enumerate() {
        let disk = disk.after_kill();
        disk.remove(segment).expect("removes");
        match (open(&disk, Fsync::Always), number) {
            (Err(LogError::Missing { .. }), 0) => (),
            (Err(LogError::Corrupt { path, .. }), 1..) => assert_eq!(path, segments[number - 1]),
            (Err(error), _) => panic!("without segment {number}: {error}"),
            (Ok(_), _) => panic!("segment {number} was not missed"),
        }
    }
}

#[tokio::test]
async fn a_value_that_looks_like_a_batch_does_not_turn_a_torn_tail_into_corruption() {
    let (whole, path, length) = five_entries().await;
    // Real batches of the same log, but from another segment, which is the most that a client could know.
    let forged = whole.read(&path).expect("reads")[24..length].to_vec();
    let disk = whole.after_kill();
    let (node_log, _) = open(&disk, Fsync::Always).expect("opens");
    let mut replica = Replica::new(&node_log, KEYS[1]);
    replica.append(vec![entry(log_id(1, 5), forged)], Fsync::Always).await.expect("queued");
    replica.listen_to_all().await;
    let torn = disk.after_kill();
    forget_durable(&torn);
    let segments = segments(&torn);
    let newest = segments.last().expect("there are two");
    torn.damage(newest, |bytes| {
        let last = bytes.iter().rposition(|byte| *byte != 0).expect("not empty");
        bytes[last] ^= 1;
    });
    let (node_log, recovered) = open(&torn, Fsync::Always).expect("a torn tail is not corruption");
    assert!(recovered.dropped_tail.is_some());
    assert_eq!(node_log.group(KEYS[1].0, KEYS[1].1).last_log_id(), Some(log_id(1, 4)));
}

/// § A value in a torn batch may look like a batch at many offsets, each with a body that runs to the value's end.
#[tokio::test]
#[ignore = "long"]
async fn what_looks_like_many_long_batches_hides_no_sound_one_and_holds_up_no_start() {
    const EACH_BYTES: usize = 128;
    let (whole, path, length) = five_entries().await;
    let bytes = whole.read(&path).expect("reads");
    let SegmentHeader::Sound(salt) = read_segment_header(&bytes) else { panic!("it is sound") };
    let mut crafted = Vec::new();
    for following in (0..128 << 10).rev() {
        let body_bytes = following * EACH_BYTES + EACH_BYTES - BATCH_HEADER_BYTES;
        crafted.extend_from_slice(&bytes[SEGMENT_HEADER_BYTES..][..4]);
        crafted.extend_from_slice(&(body_bytes as u32).to_le_bytes());
        // Fill with 0xff, so that the fake batch's LSN and durable LSN are the highest possible.
        crafted.resize(crafted.len().next_multiple_of(EACH_BYTES), 0xff);
    }
    let mut sound = vec![0; BATCH_HEADER_BYTES];
    seal(&mut sound, salt, BatchHeader { lsn: 100, previous_crc: 0, durable_lsn: 99 });
    for (behind, is_corrupt) in [(&[][..], false), (&sound[..], true)] {
        let disk = whole.after_kill();
        disk.damage(&path, |bytes| {
            bytes.truncate(length);
            bytes[length - 1] ^= 1;
            bytes.extend_from_slice(&crafted);
            bytes.extend_from_slice(behind);
        });
        let began = Instant::now();
        let opened = open(&disk, Fsync::Always).map(|(_, recovered)| recovered.dropped_tail.is_some());
        let took = began.elapsed();
        match opened {
            Err(LogError::Corrupt { .. }) if is_corrupt => (),
            Ok(true) if !is_corrupt => (),
            opened => panic!("with a sound one {is_corrupt}: {opened:?}"),
        }
        assert!(took < Duration::from_secs(10), "{took:?}");
    }
}

/// A segment ends a little past a multiple of the step by which a removed file shrinks. If the removal were lost, the
/// segment would come back with only its first few batches.
#[tokio::test]
#[ignore = "ci"]
async fn ci_a_power_loss_while_an_old_segment_is_freed_is_not_corruption() {
    let options = LogOptions { fsync: Fsync::EverySec, segment_bytes: 1 << 20, accept_loss: false, memory_bytes: 0 };
    let live = async |disk: &MemoryDisk| -> io::Result<()> {
        let opened = NodeLog::open_on(Arc::new(disk.clone()), Path::new(DIRECTORY), options, b"boot".to_vec(), None);
        let (node_log, _) = opened.map_err(io::Error::other)?;
        let mut replica = Replica::new(&node_log, KEYS[1]);
        for (index, bytes) in (0..).zip([500, 500, 512 << 10, 512 << 10, 1]) {
            replica.append(vec![entry(log_id(1, index), vec![1; bytes])], options.fsync).await?;
            replica.listen_to_all().await;
        }
        replica.log.purge(log_id(1, 4)).await?;
        for index in 5..8 {
            replica.append(vec![entry(log_id(1, index), vec![1; 512 << 10])], options.fsync).await?;
            replica.listen_to_all().await;
        }
        Ok(())
    };
    for fail_at in 1.. {
        let disk = MemoryDisk::default();
        disk.shrink_retired_files();
        disk.fail_at(fail_at, Fault::Dead);
        let _ = live(&disk).await;
        if let Err(error) = replay(&disk.after_loss_of_removals(), Path::new(DIRECTORY), 0, &[]) {
            panic!("power loss at operation {fail_at}: {error}");
        }
        if disk.operations() < fail_at {
            assert_ne!(segments::first_lsn(&segments(&disk)[0]), Some(1), "the first segment was removed");
            break;
        }
    }
}
