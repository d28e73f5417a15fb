//! What the log holds of a forwarded call beside its ops. Hot path.
//!
//! An entry's trailer (`raft/batch.rs`) is a run of [`Marker`]s in postcard's encoding, in the order of their ops.
//! § A marker is not an op and takes no op number, because op numbers seed SPOP.

use bytes::Bytes;
use kvorum_command::{Run, Target, table};
use kvorum_keyspace::ValueType;
use kvorum_protocol::OwnedArgs;
use kvorum_protocol::slot::KeySlot;
use kvorum_topology::CodecError;
use serde::{Deserialize, Serialize};

use crate::outcomes::ticket::CallId;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Marker {
    pub call: CallId,
    pub kind: MarkerKind,
    /// The ops whose replies the call needs. An evaluation has none, since its replies are in the note.
    pub first_op: u32,
    pub op_count: u32,
    pub is_resp3: bool,
    /// § The reads that precede the call's last write. They are logged because running them again later would show that
    /// write.
    pub reads: Vec<MarkedRead>,
    /// Anything else that the origin needs and a follower cannot build, such as a script's reply. Only the server layer
    /// reads it. `None` if it was too large.
    pub note: Option<Bytes>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub enum MarkerKind {
    Commands,
    /// § One attempt of a blocking command, which leaves an outcome only if it ends the command.
    Attempt(Option<Box<Awaited>>),
}

/// The keys of a blocking command that keeps waiting when one of them gets a value of the wrong type.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Awaited {
    pub keys: Vec<Bytes>,
    pub database: u8,
    pub value_type: ValueType,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct MarkedRead {
    /// How many of the marker's ops precede the read.
    pub ops_before: u32,
    pub database: u8,
    pub key_slot: u16,
    pub is_joint: bool,
    pub words: Vec<Bytes>,
}

impl Marker {
    pub fn append_to(&self, trailer: &mut Vec<u8>) {
        postcard::to_extend(self, trailer).expect("a marker holds nothing that postcard cannot encode");
    }

    /// Takes the first marker off a trailer.
    pub fn take(trailer: &mut &[u8]) -> Result<Self, CodecError> {
        let marker;
        (marker, *trailer) = postcard::take_from_bytes(trailer)?;
        Ok(marker)
    }
}

impl MarkedRead {
    /// `None` if this release does not know the command.
    pub fn request(&self) -> Option<(Target, OwnedArgs)> {
        let args = OwnedArgs::from_words(&self.words);
        let row = table::resolve(&args.args()).ok().filter(|row| matches!(row.run, Run::Read(_)))?;
        Some((Target { row, key_slot: KeySlot::new(self.key_slot)?, is_joint: self.is_joint }, args))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_a_marker_are_fixed_and_a_cut_one_is_refused() {
        let awaited = Awaited { keys: vec!["q".into()], database: 4, value_type: ValueType::SortedSet };
        let words = vec!["GET".into(), "k".into()];
        let marker = Marker {
            call: CallId { origin: 1, cell: 2, number: 3 },
            kind: MarkerKind::Attempt(Some(Box::new(awaited))),
            first_op: 5,
            op_count: 6,
            is_resp3: true,
            reads: vec![MarkedRead { ops_before: 0, database: 7, key_slot: 8, is_joint: false, words }],
            note: Some("n".into()),
        };
        let mut trailer = Vec::new();
        marker.append_to(&mut trailer);
        assert_eq!(
            trailer,
            b"\x01\x02\x03\x01\x01\x01\x01q\x04\x03\x05\x06\x01\x01\0\x07\x08\0\x02\x03GET\x01k\x01\x01n"
        );
        assert_eq!(Marker::take(&mut &trailer[..]), Ok(marker));
        assert!((0..trailer.len()).all(|end| Marker::take(&mut &trailer[..end]).is_err()));
    }
}
