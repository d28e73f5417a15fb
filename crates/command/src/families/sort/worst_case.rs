//! The bound of the memory of SORT.

use kvorum_keyspace::types::hash::Hash;
use kvorum_keyspace::types::list::End;
use kvorum_keyspace::types::set::Set;
use kvorum_keyspace::{DOUBLING_FACTOR, in_leaves};

use crate::families::sort::pattern::{LOOKED_UP_BYTES_MAX, Pattern, VALUE_OVERHEAD_BYTES};
use crate::families::sort::request::{Request, Sorting, Store};
use crate::families::sort::run::Source;
use crate::parse::Argv;
use crate::spec::{Size, Sizing, WorstCase};

/// What `Texts` needs for each text, and what sorting needs for each element.
const TEXT_BYTES: u64 = 9;
const SORTED_BYTES: u64 = 48;
/// What an element takes in a list beside its bytes.
const LISTED_BYTES: u64 = 4;
/// The copies of the longest result while it is looked up and stored. A margin, which `allocation_tests` checks.
const LONGEST_RESULT_COPIES: u64 = 2;

/// The texts that one step of a sort holds.
#[derive(Debug, Clone, Copy, Default)]
struct Step {
    size: Size,
    longest_bytes: u64,
}

#[derive(Debug, Default)]
struct Steps {
    elements: Step,
    weights: Step,
    /// What GET finds for all elements, before LIMIT.
    values: Step,
}

pub(super) fn sort_worst_case(args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let mut request = Request::parse(args, Store::Allowed).ok()?;
    // A set is sorted before it is stored.
    let may_be_set = !sizing.is_exact() || sizing.collection::<Set>(request.key).is_some();
    if request.sorting == Sorting::Skipped && request.destination.is_some() && may_be_set {
        request.sorting = Sorting::ByElements;
    }
    let steps = if sizing.is_exact() { Steps::measure(&request, sizing)? } else { Steps::guess(&request, sizing) };
    let count = steps.elements.size.len.min(request.order.count as u64);
    let sorted = steps.elements.at_most(count);
    let result = if request.gets.is_empty() { sorted } else { steps.values.at_most(count * request.gets.len() as u64) };
    let sorting_bytes = steps.elements.bytes() + steps.weights.bytes() + steps.elements.size.len * SORTED_BYTES;
    let values_bytes = if request.gets.is_empty() { 0 } else { result.bytes() };
    let mut stored = Size::default();
    if let Some(destination) = request.destination {
        stored = Size { bytes: in_leaves(result.size.bytes + result.size.len * LISTED_BYTES), ..result.size };
        sizing.replace(destination, stored);
    }
    // The elements and weights are freed before values are looked up and the list is built.
    let working_bytes = sorted.bytes() + values_bytes.max(sorting_bytes.saturating_sub(stored.bytes));
    Some(WorstCase::keeping(stored.bytes).and_working(working_bytes + LONGEST_RESULT_COPIES * result.longest_bytes))
}

impl Steps {
    /// A list's integers take up to twice as many bytes as text. A pattern may find any amount.
    fn guess(request: &Request<'_>, sizing: &Sizing<'_>) -> Self {
        let Size { bytes, len } = sizing.size(request.key);
        let longest_bytes = sizing.element_bytes_max(request.key);
        let elements = Step { size: Size { bytes: 2 * bytes, len }, longest_bytes };
        let looked_up = |patterns: &[Pattern<'_>]| {
            let count = patterns.len() as u64;
            let bytes_max = LOOKED_UP_BYTES_MAX as u64;
            let len = len.saturating_mul(count).min(bytes_max);
            if patterns.iter().any(Pattern::forms_keys) {
                Step { size: Size { bytes: bytes_max, len }, longest_bytes: bytes_max }
            } else {
                Step {
                    size: Size { bytes: elements.size.bytes.saturating_mul(count).min(bytes_max), len },
                    longest_bytes,
                }
            }
        };
        let weights = if let Sorting::By(pattern) = request.sorting { looked_up(&[pattern]) } else { Step::default() };
        Self { elements, weights, values: looked_up(&request.gets) }
    }

    fn measure(request: &Request<'_>, sizing: &Sizing<'_>) -> Option<Self> {
        let source = Source::of(sizing.stored(request.key, |entry| entry.collection()).flatten()).ok()?;
        let mut steps = Self::default();
        let mut key = Vec::new();
        let mut name_bytes = 0;
        source.visit(source.ranks(request), End::Left, |element| {
            steps.elements.add(element.len());
            let by = if let Sorting::By(pattern) = &request.sorting { std::slice::from_ref(pattern) } else { &[] };
            for (patterns, step) in [(by, &mut steps.weights), (&request.gets[..], &mut steps.values)] {
                for pattern in patterns {
                    // Give up where the sort itself would have, if it looked up all these values.
                    if name_bytes > 4 * LOOKED_UP_BYTES_MAX {
                        step.add(LOOKED_UP_BYTES_MAX);
                        break;
                    }
                    step.add(found_bytes(*pattern, element, &mut key, sizing));
                    name_bytes += VALUE_OVERHEAD_BYTES + key.len();
                }
            }
        });
        Some(steps)
    }
}

impl Step {
    fn add(&mut self, bytes: usize) {
        self.size = self.size.plus(Size { bytes: bytes as u64, len: 1 });
        self.longest_bytes = self.longest_bytes.max(bytes as u64);
    }

    fn at_most(self, count: u64) -> Self {
        Self { size: self.size.least(Size { bytes: count.saturating_mul(self.longest_bytes), len: count }), ..self }
    }

    /// The buffers may have doubled.
    fn bytes(self) -> u64 {
        DOUBLING_FACTOR * (self.size.bytes + self.size.len * TEXT_BYTES)
    }
}

/// The length of the value that the pattern finds for an element. `key` is a buffer.
fn found_bytes(pattern: Pattern<'_>, element: &[u8], key: &mut Vec<u8>, sizing: &Sizing<'_>) -> usize {
    let (prefix, suffix, field) = match pattern {
        Pattern::Element => return element.len(),
        Pattern::Constant => return 0,
        Pattern::Key { prefix, suffix, field } => (prefix, suffix, field),
    };
    key.clear();
    [prefix, element, suffix].iter().for_each(|part| key.extend_from_slice(part));
    let found = match field {
        Some(name) => sizing.collection::<Hash>(key).and_then(|hash| Some(hash.get(name)?.value.len())),
        None => sizing.stored(key, |entry| if entry.is_string() { entry.value_len() } else { 0 }),
    };
    found.unwrap_or(0)
}
