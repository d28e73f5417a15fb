//! Draws a client's pipelines.

use std::collections::{HashMap, HashSet};

use kvorum_command::{Flag, table};

use super::families::CUT;
use super::keys::Keys;
use super::plan::{LoadPlan, Plan};
use super::units::{Purpose, Step, Unit, WORD_BYTES};
use crate::harness::random::Random;
use crate::harness::random_commands::cases::{BACKGROUND, Family};
use crate::harness::random_commands::reply::{Compare, Reply, exact};
use crate::harness::random_commands::template::{Request, Templates};

/// Pipelines often end near these lengths, where the server's buffers and batches do.
const EDGES: [usize; 10] = [16, 32, 64, 128, 256, 512, 1024, 2048, 4096, 5000];
/// The reply that is expected of a template which has not been answered yet.
const UNKNOWN_REPLY_BYTES: usize = 256 << 10;
/// A transaction's replies come as one, so they stay within this even if each is the largest that its client has seen.
/// A template's recent replies say too little: its next key may hold far more.
const TRANSACTION_REPLY_BYTES_MAX: usize = 128 << 20;
/// What a command without keys counts, since it may look at all keys.
const KEYLESS_BYTES: usize = 128 << 10;
/// A pipeline has at most one of these numbers of removals from a hoard. More would empty the hoard, and the run would
/// mostly refill it.
const CUTS_MAX: [usize; 4] = [0, 1, 2, 6];
/// So many pipelines may all have large requests, so that the later ones find data.
const FIRST_PIPELINES: usize = 40;
const SMALL_REQUEST_BYTES_MAX: usize = 32 << 10;
/// One template in so many comes from [`BACKGROUND`].
const BACKGROUND_ONE_IN: usize = 24;

/// One key set's template.
#[derive(Clone, Copy)]
struct Choice {
    set: usize,
    template: &'static str,
    compare: Compare,
    /// Makes the template expand to the same requests each time.
    seed: Option<u64>,
}

pub struct Generator<'a> {
    load: &'a LoadPlan,
    /// The most requests in a pipeline, and the most bytes in its requests and expected replies.
    len_max: usize,
    bytes_max: usize,
    pub keys: Keys,
    pub random: Random,
    /// The size of each template's recent replies, by the template's address.
    reply_bytes: HashMap<usize, usize>,
    /// The largest request or reply so far.
    largest_bytes: usize,
    pipeline_count: usize,
    /// How many more removals from a hoard the present pipeline may have.
    cuts_left: usize,
    /// The addresses of the templates that have expanded to more than [`SMALL_REQUEST_BYTES_MAX`].
    large_templates: HashSet<usize>,
}

impl<'a> Generator<'a> {
    /// A pipeline on the data that fills a node can ask for about as much as the node holds.
    pub fn new(plan: &'a Plan, keys: Keys, random: Random) -> Self {
        let load = &plan.load;
        let (len_max, bytes_max) = match plan.memory.filled_bytes().filter(|_| keys.sets[0].selection.filler.is_some())
        {
            Some(filled_bytes) => (EDGES[EDGES.len() - 1], filled_bytes),
            None => (load.pipeline_len_max, load.pipeline_bytes_max),
        };
        Self {
            load,
            len_max,
            bytes_max,
            keys,
            random,
            reply_bytes: HashMap::new(),
            largest_bytes: 1,
            pipeline_count: 0,
            cuts_left: 0,
            large_templates: HashSet::new(),
        }
    }

    /// A pipeline on the key sets of these prefixes. It mixes the prefixes, or takes one after another, as an application
    /// does that works through its records. Most pipelines have only small requests, which reach the server together.
    pub fn pipeline(&mut self, prefixes: &[usize]) -> Vec<Unit> {
        let mut choices = Vec::new();
        for (set, own) in self.keys.sets.iter().enumerate().filter(|(_, own)| prefixes.contains(&own.prefix)) {
            let templates = own.selection.templates.iter().copied();
            choices.extend(templates.map(|(template, compare)| Choice { set, template, compare, seed: None }));
        }
        let is_small = |choice: &Choice| !self.large_templates.contains(&(choice.template.as_ptr() as usize));
        self.pipeline_count += 1;
        self.cuts_left = self.random.pick(&CUTS_MAX);
        if self.pipeline_count > FIRST_PIPELINES && self.random.below(8) > 0 && choices.iter().any(is_small) {
            choices.retain(is_small);
        }
        let len = match self.random.below(4) {
            0 => self.random.pick(&EDGES) + self.random.below(5) - 2,
            1 => 1 + self.random.below(self.len_max),
            _ => 1 + self.random.below(24),
        };
        let len = if len > self.len_max { 1 + len % self.len_max } else { len };
        if self.random.below(2) == 0 {
            return self.draw_run(&choices, len, self.bytes_max);
        }
        let mut left = prefixes.to_vec();
        let mut units = Vec::new();
        let count = prefixes.len().min(len).min(self.random.pick(&[2, 3, 3, 4]));
        for number in 0..count {
            let prefix = left.swap_remove(self.random.below(left.len()));
            let own: Vec<Choice> =
                choices.iter().copied().filter(|one| self.keys.sets[one.set].prefix == prefix).collect();
            units.extend(self.draw_run(&own, (len + number) / count, self.bytes_max / count));
        }
        units
    }

    /// A pipeline that repeats one template on the first key set.
    pub fn filling(&mut self, filler: &'static str) -> Vec<Unit> {
        let mut units = Vec::new();
        let mut bytes = 0;
        while bytes < 1 << 20 {
            units.push(self.unit(Choice { set: 0, template: filler, compare: exact, seed: None }));
            bytes += units[units.len() - 1].request_bytes();
        }
        units
    }

    /// Reads all of these keys of a key set.
    pub fn audit(&mut self, set: usize, keys: &[Vec<u8>]) -> Vec<Unit> {
        let contents = self.keys.sets[set].selection.family.contents.iter().map(|(_, text, compare)| (*text, *compare));
        let reads: Vec<_> = contents.chain([("TYPE $same", exact as Compare), ("PEXPIRETIME $same", exact)]).collect();
        let mut templates = Templates { pools: &[], random: Random::new(0) };
        let mut units = Vec::new();
        for (key, (template, compare)) in keys.iter().flat_map(|key| reads.iter().map(move |read| (key, read))) {
            let step = Step { compare: *compare, ..Step::new(templates.expand(template, key)) };
            units.push(Unit { sets: [set].into(), ..Unit::new(Purpose::Commands, vec![step]) });
        }
        units
    }

    /// One request on `key`, in any of the seed's forms.
    pub fn in_any_form(&mut self, purpose: Purpose, request: Request, key: &[u8]) -> Unit {
        let mut step = Step { keys: [key.to_vec()].into(), ..Step::new(request) };
        if self.load.has_scripts && self.random.below(4) == 0 {
            step.put_into_script();
        }
        let mut unit = Unit::new(purpose, vec![step]);
        if self.load.has_transactions && self.random.below(4) == 0 {
            unit.put_into_transaction();
        }
        unit
    }

    /// Notes the size of the replies, so that later pipelines stay within their size.
    pub fn note_replies(&mut self, unit: &Unit, replies: &[Reply]) {
        let (steps, replies) = match (unit.transaction_start(), replies.last()) {
            (Some(start), Some(results)) => (&unit.steps[start + 1..], &results.items[..]),
            _ => (&unit.steps[..], replies),
        };
        for (template, reply) in steps.iter().zip(replies).filter_map(|(step, reply)| Some((step.template?, reply))) {
            let bytes = self.reply_bytes.entry(template.as_ptr() as usize).or_default();
            *bytes = size_of_reply(reply).max(*bytes - *bytes / 64);
            self.largest_bytes = self.largest_bytes.max(*bytes);
        }
    }

    /// Draws `len` requests: a mix, writes that are then read back, or only reads.
    fn draw_run(&mut self, choices: &[Choice], len: usize, bytes_max: usize) -> Vec<Unit> {
        let (reads, writes): (Vec<Choice>, Vec<Choice>) =
            choices.iter().partition(|choice| only_reads(choice.template));
        let (choices, read_count) = match self.random.below(3) {
            0 if !reads.is_empty() => (Vec::new(), len),
            1 if !reads.is_empty() && !writes.is_empty() => (writes, len * 3 / 4),
            _ => (choices.to_vec(), 0),
        };
        let choices = self.narrow(choices);
        let reads = self.narrow(reads);
        let mut units = self.draw_units(&choices, len - read_count, bytes_max);
        let left_bytes = bytes_max.saturating_sub(units.iter().map(|unit| self.expected_bytes(unit)).sum());
        units.extend(self.draw_units(&reads, read_count, left_bytes));
        units
    }

    /// Often keeps only a few templates, which may then expand to the very same requests each time.
    fn narrow(&mut self, choices: Vec<Choice>) -> Vec<Choice> {
        if choices.is_empty() || self.random.below(2) == 0 {
            return choices;
        }
        let count = self.random.pick(&[1, 2, 2, 3, 6]);
        let is_fixed = self.random.below(3) > 0;
        (0..count)
            .map(|_| Choice { seed: is_fixed.then(|| self.random.next()), ..self.random.pick(&choices) })
            .collect()
    }

    fn draw_units(&mut self, choices: &[Choice], len: usize, bytes_max: usize) -> Vec<Unit> {
        // The share of units in each form differs from pipeline to pipeline.
        let mut percent = |is_on| if is_on { self.random.pick(&[0, 0, 5, 30, 100]) } else { 0 };
        let transactions = percent(self.load.has_transactions);
        let scripts = percent(self.load.has_scripts);
        let mut units = Vec::new();
        let mut count = 0;
        let mut bytes = 0;
        while count < len && bytes < bytes_max {
            let choice = self.random.pick(choices);
            let mut unit = self.unit(choice);
            if unit.has_only_keyed_steps() && self.random.below(100) < scripts {
                unit.steps.iter_mut().for_each(Step::put_into_script);
            }
            if unit.has_only_keyed_steps() && self.random.below(100) < transactions {
                self.extend_to_transaction(&mut unit, choices, len - count, bytes_max - bytes);
            }
            count += unit.steps.len().max(1);
            bytes += self.expected_bytes(&unit);
            units.push(unit);
        }
        units.retain(|unit| !unit.steps.is_empty());
        units
    }

    /// Adds further templates on keys of the same prefix, and perhaps a watch.
    fn extend_to_transaction(&mut self, unit: &mut Unit, choices: &[Choice], len_max: usize, bytes_max: usize) {
        let kind_of = |keys: &Keys, set: usize| (keys.sets[set].prefix, keys.sets[set].selection.is_compared);
        let kind = kind_of(&self.keys, *unit.sets.first().expect("a unit of commands has a key set"));
        let related: Vec<Choice> = choices.iter().copied().filter(|one| kind_of(&self.keys, one.set) == kind).collect();
        let len = self.random.pick(&[1, 2, 5, 5, len_max]).min(TRANSACTION_REPLY_BYTES_MAX / self.largest_bytes);
        let mut bytes = self.expected_bytes(unit);
        for _ in (1..len).take_while(|_| !related.is_empty()) {
            let choice = self.random.pick(&related);
            let next = self.unit(choice);
            bytes += self.expected_bytes(&next);
            if bytes > bytes_max {
                break;
            }
            if next.has_only_keyed_steps() {
                unit.steps.extend(next.steps);
                unit.sets.extend(next.sets);
            }
        }
        let first_key = unit.keys().next().cloned();
        unit.put_into_transaction();
        if let Some(key) = first_key.filter(|_| self.random.below(4) == 0) {
            let names = if self.random.below(4) == 0 { &["WATCH", "DEL"][..] } else { &["WATCH"] };
            let steps = names.iter().map(|name| Step::new(vec![name.as_bytes().to_vec(), key.clone()]));
            unit.steps.splice(..0, steps);
        }
    }

    /// The unit has no steps if the oracles disagree about one of its requests, or if it is a removal too many.
    fn unit(&mut self, Choice { set: index, mut template, mut compare, seed }: Choice) -> Unit {
        if template.contains(CUT) {
            let Some(left) = self.cuts_left.checked_sub(1) else { return Unit::new(Purpose::Commands, Vec::new()) };
            self.cuts_left = left;
        }
        let set = &mut self.keys.sets[index];
        if seed.is_none() && set.selection.filler.is_none() && self.random.below(BACKGROUND_ONE_IN) == 0 {
            template = self.random.pick(BACKGROUND.templates);
            compare = BACKGROUND.compare;
        }
        let mut templates =
            Templates { pools: set.selection.pools, random: Random::new(seed.unwrap_or_else(|| self.random.next())) };
        let mut requests = templates.draw(template);
        if requests.iter().any(|request| is_disputed(set.selection.family, request)) {
            requests.clear();
        }
        let adopt = |mut request| Step { keys: set.adopt(&mut request), request, compare, template: Some(template) };
        let steps: Vec<Step> = requests.into_iter().map(adopt).collect();
        let unit = Unit { purpose: Purpose::Commands, steps, sets: [index].into() };
        self.largest_bytes = self.largest_bytes.max(unit.request_bytes());
        if unit.request_bytes() > SMALL_REQUEST_BYTES_MAX {
            self.large_templates.insert(template.as_ptr() as usize);
        }
        unit
    }

    fn expected_bytes(&self, unit: &Unit) -> usize {
        let reply_bytes = |step: &Step| match step.template {
            Some(template) => *self.reply_bytes.get(&(template.as_ptr() as usize)).unwrap_or(&UNKNOWN_REPLY_BYTES),
            None => 0,
        };
        let keyless = unit.steps.iter().filter(|step| step.template.is_some() && !step.has_keys()).count();
        unit.request_bytes() + unit.steps.iter().map(reply_bytes).sum::<usize>() + keyless * KEYLESS_BYTES
    }
}

fn only_reads(template: &str) -> bool {
    let is_read = |part: &str| table::lookup(part.split(' ').next()?.as_bytes()).map(|row| row.has(Flag::Readonly));
    template.split(" ; ").all(|part| is_read(part) == Some(true))
}

fn is_disputed(family: &Family, request: &Request) -> bool {
    let words: Vec<&[u8]> = request.iter().map(Vec::as_slice).collect();
    // The error of a vector set's filter quotes a part of the junk, which depends on the key set's name.
    (family.is_disputed)(&words) || words.windows(2).any(|pair| matches!(pair, [b"FILTER", b"{t}junk"]))
}

fn size_of_reply(reply: &Reply) -> usize {
    WORD_BYTES + reply.text.len() + reply.items.iter().map(size_of_reply).sum::<usize>()
}
