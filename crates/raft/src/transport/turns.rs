//! Hot path. Ends the turn of a link's task after a few megabytes.
//!
//! § tokio lets a task read or write 128 times in one turn, whatever the sizes. That is 32 MiB of fragments, for which
//! the worker's clients and heartbeats would wait. So a link also pays for its bytes from that budget.

/// So many bytes cost as much as one call, which makes a turn about 2 MiB. Shorter turns poll the sockets more often.
const UNIT_BYTES: usize = 16 * 1024;

/// Yields if `bytes` use up the task's budget.
pub async fn pay_for(bytes: usize) {
    for _ in 0..bytes / UNIT_BYTES {
        tokio::task::coop::consume_budget().await;
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::pin;
    use std::sync::Arc;
    use std::time::Duration;

    use bytes::{BufMut, Bytes, BytesMut};
    use kvorum_topology::NodeId;

    use crate::transport::frame::{FRAGMENT_BYTES_MAX, FrameReader, Header, Kind};
    use crate::transport::handshake::PROTOCOL_VERSION;
    use crate::transport::link::Link;
    use crate::transport::stats::PeerStats;

    const MIB_COUNT: usize = 16;
    const FRAME_COUNT: usize = (MIB_COUNT << 20) / FRAGMENT_BYTES_MAX;

    async fn count_turns(work: impl Future<Output = ()>) -> usize {
        let mut work = pin!(work);
        let mut count = 0;
        poll_fn(|context| {
            count += 1;
            work.as_mut().poll(context)
        })
        .await;
        count
    }

    #[tokio::test]
    async fn a_reader_yields_although_its_stream_is_always_ready() {
        let mut wire = BytesMut::new();
        for _ in 0..FRAME_COUNT {
            Header::of_node(Kind::Append, 0).encode_whole(FRAGMENT_BYTES_MAX, &mut wire);
            wire.put_bytes(7, FRAGMENT_BYTES_MAX);
        }
        let mut reader = FrameReader::default();
        let mut stream = &wire[..];
        let read = async {
            while reader.fill(&mut stream).await.unwrap() > 0 {
                while reader.next_message().unwrap().is_some() {}
            }
        };
        assert!(count_turns(read).await >= MIB_COUNT / 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_writer_yields_although_its_stream_is_always_ready() {
        let stats = Arc::new(PeerStats::new(NodeId::default()));
        let link = Link::new(stats, PROTOCOL_VERSION, 1);
        let mut wire = Vec::new();
        link.send(Header::of_node(Kind::Append, 0), Bytes::from(vec![7; MIB_COUNT << 20]).into());
        let write = async {
            // The loop never ends, and the paused clock moves only when it is idle.
            let written = tokio::time::timeout(Duration::from_secs(1), link.write_loop(&mut wire)).await;
            assert!(written.is_err());
        };
        assert!(count_turns(write).await >= MIB_COUNT / 3 && wire.len() > MIB_COUNT << 20);
    }
}
