//! The replies of FT.SEARCH and FT.INFO. Libraries read parts of FT.INFO by position, so its order is protocol.

use kvorum_protocol::{Protocol, Reply};

use super::definition::{Definition, KeyType};
use super::encoded::{EncodedPart, EncodedRow};
use super::field::{Field, FieldKind};
use super::language::Language;
use super::part::{IndexStats, SortValue};
use super::request::Request;
use super::vector::Algorithm;

const DISTANCE_DIGITS: i32 = 12;
const SORT_KEY_DIGITS: i32 = 17;
const GC_STATS: [&str; 7] = [
    "bytes_collected",
    "total_ms_run",
    "total_cycles",
    "average_cycle_time_ms",
    "last_run_time_ms",
    "gc_numeric_trees_missed",
    "gc_blocks_denied",
];
const CURSOR_STATS: [&str; 4] = ["global_idle", "global_total", "index_capacity", "index_total"];
const DIALECT_STATS: [&str; 4] = ["dialect_1", "dialect_2", "dialect_3", "dialect_4"];

/// A value in FT.INFO.
enum Value<'a> {
    Text(&'a [u8]),
    Count(u64),
    Real(f64),
    List(Vec<Value<'a>>),
    Map(Vec<(&'static str, Value<'a>)>),
}

/// Writes the RESP3 map around the rows of a search or an aggregation. `reply_pairs` writes a row's `pair_count`
/// pairs.
pub(super) fn reply_results<T>(
    rows: impl ExactSizeIterator<Item = T>,
    total: i64,
    pair_count: usize,
    reply: &mut Reply,
    reply_pairs: impl Fn(T, &mut Reply),
) {
    reply.map(5);
    reply.simple("attributes");
    reply.array(0);
    reply.simple("format");
    reply.simple("STRING");
    reply.simple("results");
    reply.array(rows.len());
    for row in rows {
        reply.map(pair_count + 1);
        reply_pairs(row, reply);
        reply.simple("values");
        reply.array(0);
    }
    reply.simple("total_results");
    reply.integer(total);
    reply.simple("warning");
    reply.array(0);
}

impl Request {
    /// Writes the reply of FT.SEARCH.
    pub fn reply(&self, merged: &EncodedPart<'_>, reply: &mut Reply) {
        let total = i64::try_from(merged.total).unwrap_or(i64::MAX);
        let row_length =
            1 + usize::from(self.has_scores) + usize::from(self.has_sort_keys) + usize::from(self.has_content);
        match reply.protocol() {
            Protocol::Resp2 => {
                reply.array(1 + row_length * merged.rows.len());
                reply.integer(total);
                merged.rows.iter().for_each(|row| self.reply_row(row, reply, |_, _| {}));
            }
            Protocol::Resp3 => reply_results(merged.rows.iter(), total, row_length, reply, |row, reply| {
                self.reply_row(row, reply, Reply::simple);
            }),
        }
    }

    fn reply_row(&self, row: &EncodedRow<'_>, reply: &mut Reply, label: fn(&mut Reply, &str)) {
        label(reply, "id");
        reply.bulk(row.key);
        if self.has_scores {
            label(reply, "score");
            reply.double(row.score);
        }
        if self.has_sort_keys {
            label(reply, "sortkey");
            match &row.sort_value {
                SortValue::Missing => reply.null(),
                SortValue::Number(number) => {
                    reply.bulk(format!("#{}", general_text(*number, SORT_KEY_DIGITS)).as_bytes())
                }
                SortValue::Text(text) => reply.bulk(&[b"$", &text[..]].concat()),
            }
        }
        if self.has_content {
            label(reply, "extra_attributes");
            let fields = row.fields.iter();
            reply.map(fields.len());
            for (name, value) in fields {
                reply.bulk(name);
                reply.bulk(value);
            }
        }
    }
}

impl Definition {
    /// Writes the reply of FT.INFO. `percent_indexed` is a fraction from 0 to 1, as in Redis, and `None` for a
    /// suspended index. Redis's fields come first, in its order, and those that Kvorum does not measure are 0.
    pub fn reply_info(&self, stats: &IndexStats, percent_indexed: Option<f64>, reply: &mut Reply) {
        let is_suspended = percent_indexed.is_none();
        let percent_indexed = percent_indexed.unwrap_or(0.0);
        let megabytes = |bytes: u64| Value::Real(bytes as f64 / f64::from(1 << 20));
        let mean = |sum: u64, count: u64| Value::Real(if count == 0 { 0.0 } else { sum as f64 / count as f64 });
        let inverted_bytes = stats.bytes.saturating_sub(stats.vector_bytes);
        let mut definition = vec![
            ("key_type", Value::Text(self.key_type.name().as_bytes())),
            ("prefixes", Value::texts(&self.prefixes)),
        ];
        if self.language != Language::default() {
            definition.push(("default_language", Value::Text(self.language.name().as_bytes())));
        }
        definition.push(("default_score", Value::Real(self.score)));
        let attributes = self.fields.iter().map(|field| field.info(self.key_type, reply.protocol()));
        let mut info = vec![
            ("index_name", Value::Text(&self.name)),
            ("index_options", Value::texts(&self.inert_options)),
            ("index_definition", Value::Map(definition)),
            ("attributes", Value::List(attributes.collect())),
            ("num_docs", Value::Count(stats.documents)),
            ("max_doc_id", Value::Count(stats.documents)),
            ("num_terms", Value::Count(stats.terms)),
            ("num_records", Value::Count(stats.records)),
            ("inverted_sz_mb", megabytes(inverted_bytes)),
            ("vector_index_sz_mb", megabytes(stats.vector_bytes)),
            ("total_inverted_index_blocks", Value::Count(0)),
            ("offset_vectors_sz_mb", megabytes(0)),
            ("doc_table_size_mb", megabytes(0)),
            ("sortable_values_size_mb", megabytes(0)),
            ("key_table_size_mb", megabytes(0)),
            ("tag_overhead_sz_mb", megabytes(0)),
            ("text_overhead_sz_mb", megabytes(0)),
            ("total_index_memory_sz_mb", megabytes(stats.bytes)),
            ("geoshapes_sz_mb", megabytes(0)),
            ("records_per_doc_avg", mean(stats.records, stats.documents)),
            ("bytes_per_record_avg", mean(inverted_bytes, stats.records)),
            ("offsets_per_term_avg", Value::Real(0.0)),
            ("offset_bits_per_record_avg", Value::Real(0.0)),
            ("hash_indexing_failures", Value::Count(stats.failures)),
            ("total_indexing_time", Value::Real(0.0)),
            ("indexing", Value::Count(u64::from(percent_indexed < 1.0))),
            ("percent_indexed", Value::Real(percent_indexed)),
            ("number_of_uses", Value::Count(0)),
            ("cleaning", Value::Count(0)),
            ("gc_stats", Value::Map(GC_STATS.map(|name| (name, Value::Real(0.0))).into())),
            ("cursor_stats", Value::Map(CURSOR_STATS.map(|name| (name, Value::Count(0))).into())),
        ];
        info.extend(self.stop_words.as_ref().map(|words| ("stopwords_list", Value::texts(words))));
        info.extend([
            ("dialect_stats", Value::Map(DIALECT_STATS.map(|name| (name, Value::Count(0))).into())),
            ("Index Errors", stats.errors(is_suspended)),
            ("field statistics", Value::List(Vec::new())),
            ("unlinked_vectors", Value::Count(stats.unlinked_vectors)),
        ]);
        info.extend(is_suspended.then_some(("suspended", Value::Count(1))));
        Value::Map(info).write(reply);
    }
}

impl IndexStats {
    fn errors(&self, is_suspended: bool) -> Value<'_> {
        let last = self.last_failure.as_deref();
        Value::Map(vec![
            ("indexing failures", Value::Count(self.failures)),
            ("last indexing error", Value::Text(last.map_or(b"N/A", |last| last.reason.as_bytes()))),
            ("last indexing error key", Value::Text(last.map_or(b"N/A", |last| &last.key))),
            ("background indexing status", Value::Text(if is_suspended { b"OOM failure" } else { b"OK" })),
        ])
    }
}

impl Field {
    fn info(&self, key_type: KeyType, protocol: Protocol) -> Value<'_> {
        let count = |count: usize| Value::Count(count as u64);
        let text = |text: &'static str| Value::Text(text.as_bytes());
        let mut pairs = vec![
            ("identifier", Value::Text(&self.identifier)),
            ("attribute", Value::Text(&self.name)),
            ("type", text(self.kind.name())),
        ];
        match &self.kind {
            FieldKind::Tag { separator } => pairs.push(("SEPARATOR", Value::Text(separator.as_slice()))),
            FieldKind::Text { weight } => pairs.push(("WEIGHT", Value::Real(*weight))),
            FieldKind::Numeric | FieldKind::Geo => {}
            FieldKind::Vector(spec) => {
                pairs.extend([
                    ("algorithm", text(spec.algorithm_name())),
                    ("data_type", text(spec.element.name())),
                    ("dim", count(spec.dimensions)),
                    ("distance_metric", text(spec.metric.name())),
                ]);
                match (spec.algorithm, &spec.vamana) {
                    (Algorithm::Flat, _) => {}
                    (Algorithm::Hnsw { m, ef_construction, .. }, None) => {
                        pairs.extend([("M", count(m)), ("ef_construction", count(ef_construction))]);
                    }
                    (Algorithm::Hnsw { ef_construction, .. }, Some(vamana)) => {
                        pairs.extend([
                            ("graph_max_degree", count(vamana.degree_max)),
                            ("construction_window_size", count(ef_construction)),
                            ("compression", text(vamana.compression.unwrap_or("NO_COMPRESSION"))),
                        ]);
                        pairs.extend(vamana.compression_numbers().map(|(_, name, number)| (name, count(number))));
                    }
                }
            }
        }
        let flags = self.shown_flag_names(key_type).map(text);
        match protocol {
            Protocol::Resp2 => {
                Value::List(pairs.into_iter().flat_map(|(name, value)| [text(name), value]).chain(flags).collect())
            }
            Protocol::Resp3 => {
                pairs.push(("flags", Value::List(flags.collect())));
                Value::Map(pairs)
            }
        }
    }
}

impl<'a> Value<'a> {
    fn texts(texts: &'a [impl AsRef<[u8]>]) -> Self {
        Self::List(texts.iter().map(|text| Self::Text(text.as_ref())).collect())
    }

    fn write(&self, reply: &mut Reply) {
        match self {
            Self::Text(text) => reply.bulk(text),
            Self::Count(count) => reply.integer(i64::try_from(*count).unwrap_or(i64::MAX)),
            Self::Real(real) => reply.double(*real),
            Self::List(values) => {
                reply.array(values.len());
                values.iter().for_each(|value| value.write(reply));
            }
            Self::Map(pairs) => {
                reply.map(pairs.len());
                for (name, value) in pairs {
                    reply.simple(name);
                    value.write(reply);
                }
            }
        }
    }
}

/// A distance as Redis prints it.
pub(super) fn distance_text(distance: f32) -> String {
    general_text(f64::from(distance) + 0.0, DISTANCE_DIGITS)
}

/// C's `%g` with this many significant digits.
fn general_text(number: f64, precision: i32) -> String {
    let scientific = format!("{number:.*e}", precision as usize - 1);
    let Some((mantissa, exponent)) = scientific.split_once('e') else { return scientific };
    let exponent: i32 = exponent.parse().expect("an exponent is an integer");
    let trim = |digits: &str| {
        if digits.contains('.') { digits.trim_end_matches('0').trim_end_matches('.') } else { digits }.to_owned()
    };
    if (-4..precision).contains(&exponent) {
        trim(&format!("{number:.*}", (precision - 1 - exponent) as usize))
    } else {
        format!("{}e{exponent:+03}", trim(mantissa))
    }
}
