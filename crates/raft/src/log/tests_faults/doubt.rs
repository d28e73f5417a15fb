//! An unreadable end that may have been acknowledged: its marker and saved bytes, and the later votes and floors.

use super::*;
use crate::log::doubt::CUT_FILE;

const KEY: LogKey = KEYS[1];

/// A log with three acknowledged entries, whose last batch is damaged. Also returns that batch.
async fn damaged() -> (MemoryDisk, Vec<u8>) {
    let disk = MemoryDisk::default();
    let (node_log, _) = open(&disk, Fsync::Always).unwrap();
    let mut replica = Replica::new(&node_log, KEY);
    replica.log.save_vote(&Vote::new_committed(1, 1)).await.unwrap();
    for index in 0..3 {
        replica.append(vec![entry(log_id(1, index), vec![1; 100])], Fsync::Always).await.unwrap();
        replica.listen_to_all().await;
    }
    let killed = disk.after_kill();
    killed.remove(&Path::new(DIRECTORY).join(durable_lsn::FILE)).unwrap();
    let last = replay(&killed.after_kill(), Path::new(DIRECTORY), 0, &[]).unwrap().end.segments.pop_back().unwrap();
    let end = last.bytes as usize;
    killed.damage(&last.path, |bytes| bytes[end - 1] ^= 2);
    let batch = killed.read(&last.path).unwrap()[end - 174..end].to_vec();
    (killed, batch)
}

#[tokio::test]
async fn a_doubt_is_recorded_with_the_cut_bytes_whenever_the_power_fails() {
    let (whole, batch) = damaged().await;
    for operation in 1.. {
        let disk = whole.after_kill();
        disk.fail_at(operation, Fault::Dead);
        let has_opened = open(&disk, Fsync::Always).is_ok();
        for seed in 0..4 {
            let after = disk.after_power_loss(&mut Chance(seed));
            assert!(open(&after, Fsync::Always).unwrap().1.is_in_doubt, "operation {operation}, seed {seed}");
            assert_eq!(after.read(&Path::new(DIRECTORY).join(CUT_FILE)).unwrap(), batch);
        }
        if has_opened {
            break;
        }
    }
}

#[tokio::test]
async fn a_write_that_a_kill_has_torn_leaves_a_doubt_only_after_a_reboot() {
    let mut torn_count = 0;
    for operation in 1..6 {
        let disk = MemoryDisk::default();
        let (node_log, _) = open(&disk, Fsync::Always).unwrap();
        let mut replica = Replica::new(&node_log, KEY);
        disk.fail_at(disk.operations() + operation, Fault::Dead);
        replica.append(vec![entry(log_id(1, 0), vec![1; 500])], Fsync::Always).await.unwrap();
        replica.listen_to_all().await;
        let (_, recovered) = open(&disk.after_kill(), Fsync::Always).unwrap();
        assert!(!recovered.is_in_doubt, "operation {operation}");
        let options = LogOptions { fsync: Fsync::Always, segment_bytes: 1500, accept_loss: false, memory_bytes: 0 };
        let rebooted = NodeLog::open_on(Arc::new(disk.after_kill()), Path::new(DIRECTORY), options, vec![1], None);
        assert_eq!(rebooted.unwrap().1.is_in_doubt, recovered.dropped_tail.is_some(), "operation {operation}");
        torn_count += usize::from(recovered.dropped_tail.is_some());
    }
    assert!(torn_count > 0);
}

#[tokio::test]
async fn a_greater_vote_and_a_floor_outlast_restarts_until_the_log_has_reached_the_floor() {
    let (mut disk, _) = damaged().await;
    let (node_log, _) = open(&disk, Fsync::Always).unwrap();
    let bound = LossBound { key: KEY, vote: Some(LeaderId { term: 2, node_id: 7 }), last: Some(log_id(1, 3)) };
    node_log.end_doubt(&[bound]).await.unwrap();
    for index in 2..4 {
        disk = disk.after_loss_of_all();
        let (node_log, recovered) = open(&disk, Fsync::Always).unwrap();
        let mut replica = Replica::new(&node_log, KEY);
        let floor = replica.log.floor();
        assert!(!recovered.is_in_doubt && !floor.lets_stand());
        assert_eq!(replica.log.vote(), Some(Vote::new(2, 7)));
        assert_eq!(
            [log_id(1, 2), log_id(1, 3), log_id(2, 0)].map(|last| floor.admits(Some(last))),
            [false, true, true]
        );
        replica.append(vec![entry(log_id(1, index), vec![1])], Fsync::Always).await.unwrap();
        replica.listen_to_all().await;
        node_log.lift_reached_floors().await.unwrap();
        assert_eq!(floor.lets_stand(), index == 3);
    }
    assert!(disk.read(&Path::new(DIRECTORY).join(floors::FILE)).is_err());
}
