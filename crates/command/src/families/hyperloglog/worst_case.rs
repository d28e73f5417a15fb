//! The memory that writes of sketches may take. Hot path.
//!
//! § A request of a few bytes can leave a dense sketch of 12 KiB, so these writes cannot be bounded by their requests.

use kvorum_keyspace::{Entry, Value};

use crate::families::hyperloglog::dense;
use crate::families::hyperloglog::sketch::HEADER_BYTES;
use crate::parse::Argv;
use crate::spec::{Size, Sizing, WorstCase};

const DENSE_BYTES: usize = HEADER_BYTES + dense::BODY_BYTES;
/// The memory of a dense sketch with its record, measured as 24,800 bytes. The edit of its header doubles its capacity.
const STORED_BYTES_MAX: u64 = 25 << 10;
/// The growth of a sketch for each element. A sparse sketch grows by at most three bytes, and is about a quarter of a
/// dense one when it turns dense.
const GROWTH_BYTES_PER_ELEMENT: u64 = 16;

/// How a key's value is stored now.
enum Form {
    NotDense,
    EditedInPlace,
    /// A dense sketch as SET, COPY, a snapshot or the spill disk leaves it.
    CopiedByEdit,
}

/// Only the bound of the allocations expects a sparse sketch to turn dense. That is too rare for the data's expected
/// growth, which would keep the entries of every PFADD from overlapping under `maxmemory`.
pub(super) fn add_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    let added_bytes = (args.len() as u64 * GROWTH_BYTES_PER_ELEMENT).min(STORED_BYTES_MAX);
    let (kept_bytes, counted_bytes) = match sizing.stored(key, form_of) {
        // If the sketch is deleted first, that frees the memory for its successor.
        Some(Form::EditedInPlace) if !sizing.noted(key).is_replaced => (added_bytes, added_bytes),
        Some(Form::CopiedByEdit) => (STORED_BYTES_MAX, STORED_BYTES_MAX - DENSE_BYTES as u64),
        Some(Form::EditedInPlace | Form::NotDense) | None => (STORED_BYTES_MAX, added_bytes),
    };
    sizing.grow(key, Size { bytes: kept_bytes, len: 0 });
    Some(WorstCase { kept_bytes, counted_bytes, ..WorstCase::default() })
}

pub(super) fn merge_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    Some(dense_worst_case(args.next()?, sizing))
}

pub(super) fn debug_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    Some(dense_worst_case(args.nth(1)?, sizing))
}

fn dense_worst_case(key: &[u8], sizing: &mut Sizing<'_>) -> WorstCase {
    sizing.grow(key, Size { bytes: STORED_BYTES_MAX, len: 0 });
    WorstCase::keeping(STORED_BYTES_MAX)
}

fn form_of(entry: Entry<'_>) -> Form {
    if !entry.is_string() || entry.value_len() != DENSE_BYTES {
        return Form::NotDense;
    }
    // § Sizing never reads a cold string.
    match entry.place().is_none().then(|| entry.value()) {
        Some(Value::Shared(string)) if !string.edit_allocates(0) => Form::EditedInPlace,
        Some(Value::Shared(_) | Value::Slice(_)) | None => Form::CopiedByEdit,
    }
}
