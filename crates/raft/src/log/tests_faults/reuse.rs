//! Segments that are written over older ones.

use std::ops::ControlFlow;

use super::*;
use crate::log::spares::is_spare;

/// Appends entries of one size, so that new batches end where old ones begin, and purges all but the last three.
async fn churn(replica: &mut Replica, indexes: std::ops::Range<u64>) -> io::Result<()> {
    for index in indexes {
        replica.append(vec![entry(log_id(1, index), vec![index as u8; 200])], Fsync::Always).await?;
        replica.listen_to_all().await;
        if let Some(upto) = index.checked_sub(3).map(|index| log_id(1, index)) {
            replica.passes(|holds| {
                holds.purged = Some(upto);
                holds.entries.remove(0);
            });
            replica.log.purge(upto).await?;
            replica.log.flush().await?;
        }
    }
    Ok(())
}

fn spares(disk: &dyn Disk, directory: impl AsRef<Path>) -> Vec<PathBuf> {
    disk.list(directory.as_ref()).expect("lists").into_iter().filter(|path| is_spare(path)).collect()
}

#[tokio::test]
#[ignore = "ci"]
async fn ci_a_power_loss_at_any_step_of_a_reuse_loses_nothing_and_revives_nothing() {
    let mut reused_count = 0;
    for operation in 1..220 {
        let disk = MemoryDisk::default();
        let (node_log, _) = open(&disk, Fsync::Always).unwrap();
        let mut replica = [Replica::new(&node_log, KEYS[1])];
        disk.fail_at(disk.operations() + operation, Fault::Dead);
        churn(&mut replica[0], 0..100).await.unwrap_err();
        node_log.close();
        for seed in 0..4 {
            let after = disk.after_power_loss(&mut Chance(seed));
            let start = replay(&after.after_kill(), Path::new(DIRECTORY), u64::MAX, &[]).unwrap().start;
            reused_count += usize::from(start.unwrap().is_reused);
            let (node_log, _) = open(&after, Fsync::Always).unwrap();
            check(&node_log, &replica, End::PowerLoss, &format!("operation {operation}, seed {seed}"));
            assert!(spares(&after, DIRECTORY).is_empty());
        }
    }
    assert!(reused_count > 200, "{reused_count}");
}

#[tokio::test]
async fn the_log_goes_on_when_its_spares_are_deleted_at_any_step() {
    for operation in 1..60 {
        let disk = MemoryDisk::default();
        let (node_log, _) = open(&disk, Fsync::Always).unwrap();
        let mut replica = [Replica::new(&node_log, KEYS[1])];
        churn(&mut replica[0], 0..15).await.unwrap();
        disk.fail_at(disk.operations() + operation, Fault::Cleaned);
        churn(&mut replica[0], 15..30).await.unwrap();
        node_log.close();
        let (node_log, _) = open(&disk.after_loss_of_all(), Fsync::Always).unwrap();
        check(&node_log, &replica, End::PowerLoss, &format!("operation {operation}"));
    }
}

#[tokio::test]
async fn old_bytes_are_no_torn_tail_and_hide_no_damage() {
    let disk = MemoryDisk::default();
    let (node_log, _) = open(&disk, Fsync::Always).unwrap();
    let mut replica = Replica::new(&node_log, KEYS[1]);
    churn(&mut replica, 0..30).await.unwrap();
    for index in 30..40 {
        replica.append(vec![entry(log_id(1, index), vec![7; 200])], Fsync::Always).await.unwrap();
        replica.listen_to_all().await;
        // An idle writer may begin the next segment at any time.
        let disk = disk.after_kill();
        assert_eq!(open(&disk.after_kill(), Fsync::Always).unwrap().1.dropped_tail, None);
        let mut end = replay(&disk.after_kill(), Path::new(DIRECTORY), u64::MAX, &[]).unwrap().end;
        let last = end.segments.pop_back().unwrap();
        // The last batch has 274 bytes.
        let [torn, corrupt] = [1, 280].map(|distance| {
            let damaged = disk.after_kill();
            damaged.remove(&Path::new(DIRECTORY).join(durable_lsn::FILE)).unwrap();
            damaged.damage(&last.path, |bytes| bytes[last.bytes as usize - distance] ^= 1);
            open(&damaged, Fsync::Always).map(|(_, recovered)| recovered.dropped_tail)
        });
        assert!(matches!(corrupt, Err(LogError::Corrupt { .. })), "{index}: {corrupt:?}");
        assert_eq!(torn.unwrap().map(|dropped| dropped.bytes), Some(274), "{index}");
        for in_header in 0..32 {
            let damaged = disk.after_kill();
            damaged.remove(&Path::new(DIRECTORY).join(durable_lsn::FILE)).unwrap();
            damaged.damage(&last.path, |bytes| bytes[last.bytes as usize - 274 + in_header] ^= 1);
            assert!(open(&damaged, Fsync::Always).unwrap().1.is_in_doubt, "{index}: byte {in_header}");
        }
    }
}

#[tokio::test]
async fn spares_go_for_a_refused_snapshot_and_before_the_disk_is_low() {
    let disk = MemoryDisk::default();
    let (node_log, _) = open(&disk, Fsync::Always).unwrap();
    let mut replica = Replica::new(&node_log, KEYS[1]);
    churn(&mut replica, 0..30).await.unwrap();
    assert!(!spares(&disk, DIRECTORY).is_empty());
    node_log.room().set_tight(true);
    replica.log.flush().await.unwrap();
    assert!(spares(&disk, DIRECTORY).is_empty());
    node_log.room().set_tight(false);
    churn(&mut replica, 30..60).await.unwrap();
    assert!(!spares(&disk, DIRECTORY).is_empty());
    node_log.room().look(1000 + REUSED_BYTES, 1000);
    replica.log.flush().await.unwrap();
    assert!(spares(&disk, DIRECTORY).is_empty());
}

#[tokio::test]
async fn a_segment_that_is_read_or_linked_keeps_its_bytes() {
    let directory = tempfile::tempdir().unwrap();
    let options = LogOptions { fsync: Fsync::Always, segment_bytes: 1500, accept_loss: false, memory_bytes: 0 };
    let (node_log, _) = NodeLog::open(directory.path(), options).unwrap();
    node_log.reuse_segments(REUSED_BYTES);
    let mut replica = Replica::new(&node_log, KEYS[1]);
    churn(&mut replica, 0..30).await.unwrap();
    let link = directory.path().join("link");
    std::fs::hard_link(&spares(&RealDisk, &directory)[0], &link).unwrap();
    let linked = std::fs::read(&link).unwrap();
    let paths = RealDisk.list(directory.path()).unwrap();
    let by_lsn: BTreeMap<_, _> = paths.into_iter().filter_map(|path| Some((first_lsn(&path)?, path))).collect();
    let read = |(lsn, path)| StoredSegment::new(mark_open(std::fs::File::open(&path)?)?, path, lsn);
    let stored = by_lsn.into_iter().map(read).collect::<io::Result<Vec<_>>>().unwrap();
    churn(&mut replica, 30..70).await.unwrap();
    let mut indexes = Vec::new();
    let ended = salvage(&stored, 0, |found| {
        match found {
            Salvaged::Entry { entry, .. } => indexes.push(entry.log_id.index),
            Salvaged::Record(..) => (),
            Salvaged::Gap { offset, .. } => return ControlFlow::Break(offset),
        }
        ControlFlow::Continue(())
    });
    assert_eq!(ended, ControlFlow::Continue(()));
    assert!(indexes.windows(3).any(|three| three == [27, 28, 29]), "{indexes:?}");
    assert_eq!(std::fs::read(&link).unwrap(), linked);
}
