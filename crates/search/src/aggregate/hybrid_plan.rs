//! Reads the words of `FT.HYBRID`: the two sides, how they are combined, and the stages, which `plan.rs` reads.

use bytes::Bytes;

use super::columns::{KEY, SCORE};
use super::hybrid::{Fusion, Hybrid};
use super::plan::Planner;
use crate::arguments::{Arguments, keyword, parse, parse_number};
use crate::error::{check_limit, echo};
use crate::field::{FieldKind, Flag};
use crate::order::Order;
use crate::part::ROWS_MAX;
use crate::query::{Dialect, Knn, Query, QueryOptions, VectorClause};
use crate::vector::Metric;
use crate::{Definition, Request, RowOptions, SearchError};

const K_DEFAULT: usize = 10;
const WINDOW_DEFAULT: usize = 20;
const RANK_CONSTANT_DEFAULT: f64 = 60.0;
const WEIGHTS_DEFAULT: [f64; 2] = [0.3, 0.7];
/// Every row repeats the name.
const SCORE_NAME_BYTES_MAX: usize = 1024;

/// A keyword and its value.
type Pair<'a> = [&'a [u8]; 2];

/// The clause `VSIM`. It is resolved when the parameters and the window are known.
struct VectorSide<'a, 'w> {
    field: &'a [u8],
    parameter: &'a [u8],
    /// `KNN` or `RANGE`, with its attributes.
    method: Option<(&'static str, &'w [Pair<'a>])>,
    filter: &'a [u8],
    filter_attributes: &'w [Pair<'a>],
    score_name: Option<Bytes>,
}

/// The clause `COMBINE`.
struct Combination {
    fusion: Fusion,
    /// How many rows each side keeps.
    window: usize,
    score_name: Option<Bytes>,
}

/// The clauses behind the sides that are no stages.
#[derive(Default)]
struct Tail {
    combination: Option<Combination>,
    has_load: bool,
    has_sort: bool,
    is_unsorted: bool,
}

impl Hybrid {
    /// Reads the words after `FT.HYBRID name`.
    pub fn parse(definition: &Definition, words: &[&[u8]]) -> Result<Self, SearchError> {
        let mut arguments = Arguments(words);
        let (options, text_score_name) = read_text_side(&mut arguments)?;
        let vector_side = VectorSide::read(&mut arguments)?;
        let mut planner = Planner::new(definition, arguments, options);
        let tail = Tail::read(&mut planner)?;
        let Combination { fusion, window, score_name } = tail.combination.unwrap_or(Combination::DEFAULT);
        let (vector_query, metric) = vector_side.query(definition, &planner.options.parsing, window)?;

        let score_names = [text_score_name, vector_side.score_name];
        let names: Vec<&Bytes> = score_names.iter().chain([&score_name]).flatten().collect();
        for (position, name) in names.iter().enumerate() {
            if names[..position].contains(name) || *name == KEY || *name == SCORE && Some(*name) != score_name.as_ref()
            {
                return Err(SearchError::DuplicateProperty(echo(name)));
            }
        }
        for name in score_names.iter().rev().flatten() {
            planner.documents.supply_number(name)?;
        }
        if let Some(name) = score_name.as_deref().or((!tail.has_load).then_some(SCORE)) {
            planner.documents.supply_score(name)?;
        }
        planner.documents.offer_score();
        if !tail.has_load {
            planner.documents.supply_key()?;
        }
        if !tail.is_unsorted {
            // Without LIMIT, this stage keeps ten rows.
            planner.arrangement();
        }

        let mut aggregation = planner.finish()?;
        check_no_vectors(&aggregation.request.query)?;
        aggregation.request.page = 0..window;
        let vector_request =
            Request { query: vector_query, order: Order::Nearest, has_scores: false, ..aggregation.request.clone() };
        Ok(Self { aggregation, vector_request, metric, fusion, score_names })
    }
}

/// Reads up to and including the word `VSIM`. Also returns the name of the text score.
fn read_text_side<'a>(arguments: &mut Arguments<'a, '_>) -> Result<(RowOptions<'a>, Option<Bytes>), SearchError> {
    // The number of sides may come first.
    arguments.accept("2");
    if !arguments.accept("SEARCH") {
        return Err(bad("FT.HYBRID", "Expected SEARCH and then VSIM"));
    }
    let parsing = QueryOptions { dialect: Dialect::Two, ..QueryOptions::default() };
    let mut options =
        RowOptions { query: arguments.value("SEARCH")?, parsing, with_scores: true, ..Default::default() };
    let mut name = None;
    while !arguments.accept("VSIM") {
        let word = arguments.next_word().ok_or(bad("FT.HYBRID", "Expected SEARCH and then VSIM"))?;
        match keyword(word).as_str() {
            "SCORER" => options.scorer = Some(arguments.value("SCORER")?),
            "YIELD_SCORE_AS" => name = Some(score_name(arguments.value("YIELD_SCORE_AS")?)?),
            _ => return Err(unknown(word)),
        }
    }
    Ok((options, name))
}

impl<'a, 'w> VectorSide<'a, 'w> {
    fn read(arguments: &mut Arguments<'a, 'w>) -> Result<Self, SearchError> {
        let field = arguments.value("VSIM")?.strip_prefix(b"@").ok_or(bad("VSIM", "Expected @field"))?;
        let parameter = arguments.value("VSIM")?.strip_prefix(b"$").ok_or(bad("VSIM", "Expected $parameter"))?;
        let mut side = Self { field, parameter, method: None, filter: b"*", filter_attributes: &[], score_name: None };
        if let Some(method) = ["KNN", "RANGE"].into_iter().find(|method| arguments.accept(method)) {
            let attributes = pairs(method, arguments.counted(method)?)?;
            side.method = Some((method, attributes));
            side.score_name = counted_score_name(attributes)?;
        }
        if is_name_before_filter(arguments.0) {
            read_score_name(arguments, &mut side.score_name)?;
        }
        if arguments.accept("FILTER") {
            if arguments.0.first().is_some_and(|word| parse::<usize>(word).is_some()) {
                let mut counted = Arguments(arguments.counted("FILTER")?);
                side.filter = counted.value("FILTER")?;
                side.filter_attributes = pairs("FILTER", counted.0)?;
            } else {
                side.filter = arguments.value("FILTER")?;
            }
        }
        read_score_name(arguments, &mut side.score_name)?;
        Ok(side)
    }

    /// The query for at most `window` neighbours, and the metric of its field.
    fn query(
        &self,
        definition: &Definition,
        options: &QueryOptions<'_>,
        window: usize,
    ) -> Result<(Query, Metric), SearchError> {
        let field = definition.field(self.field).filter(|(_, field)| !field.has(Flag::NoIndex));
        let Some((position, FieldKind::Vector(spec))) = field.map(|(position, field)| (position, &field.kind)) else {
            return Err(SearchError::WrongFieldType { name: echo(self.field), expected: "VECTOR" });
        };
        let blob = options.parameters.get(self.parameter);
        let vector = spec.decode(blob.ok_or_else(|| SearchError::UnknownParameter(echo(self.parameter)))?)?;
        let mut knn = self.neighbours(VectorClause::new(position, vector))?;
        knn.k = knn.k.min(window);
        let mut query = Query::parse(definition, self.filter, options)?;
        check_no_vectors(&query)?;
        query.knn = Some(knn);
        Ok((query, spec.metric))
    }

    fn neighbours(&self, mut clause: VectorClause) -> Result<Knn, SearchError> {
        let mut k = None;
        let mut radius = None;
        let (method, attributes) = self.method.unwrap_or_default();
        for &[name, value] in attributes {
            match (method, keyword(name).as_str()) {
                ("KNN", "K") => k = Some(count("K", value)?),
                ("KNN", "EF_RUNTIME" | "SHARD_K_RATIO") => clause.set_knn_attribute((name, value))?,
                ("RANGE", "RADIUS") => radius = Some(number("RADIUS", value, |radius| radius >= 0.0)? as f32),
                ("RANGE", "EPSILON") => clause.epsilon = Some(number("EPSILON", value, |epsilon| epsilon > 0.0)?),
                // `read` has taken the name.
                (_, "YIELD_SCORE_AS") => {}
                _ => return Err(unknown(name)),
            }
        }
        for &[name, value] in self.filter_attributes {
            match (keyword(name).as_str(), keyword(value).as_str()) {
                ("POLICY", policy @ ("ADHOC" | "BATCHES")) => clause.is_exact = policy == "ADHOC",
                ("POLICY", _) => return Err(bad("POLICY", "Expected ADHOC or BATCHES")),
                ("BATCH_SIZE", _) => clause.set_knn_attribute((name, value))?,
                _ => return Err(unknown(name)),
            }
        }
        let k = match method {
            "KNN" => k.ok_or(bad("KNN", "Expected K"))?,
            "RANGE" => radius.map(|_| usize::MAX).ok_or(bad("RANGE", "Expected RADIUS"))?,
            _ => K_DEFAULT,
        };
        Ok(Knn { clause, k, radius })
    }
}

impl Tail {
    fn read(planner: &mut Planner<'_, '_>) -> Result<Self, SearchError> {
        let mut tail = Self::default();
        while let Some(word) = planner.arguments.next_word() {
            match keyword(word).as_str() {
                "COMBINE" if tail.combination.is_some() => return Err(bad("COMBINE", "It may be given only once")),
                "COMBINE" => tail.combination = Some(Combination::read(&mut planner.arguments)?),
                "NOSORT" => tail.is_unsorted = true,
                clause @ ("LOAD" | "GROUPBY" | "APPLY" | "FILTER" | "SORTBY" | "LIMIT" | "PARAMS" | "TIMEOUT"
                | "FORMAT") => {
                    tail.has_load |= clause == "LOAD";
                    tail.has_sort |= clause == "SORTBY";
                    planner.read_clause(word)?;
                }
                _ => return Err(unknown(word)),
            }
        }
        if tail.has_sort && tail.is_unsorted { Err(bad("NOSORT", "It is not allowed with SORTBY")) } else { Ok(tail) }
    }
}

impl Combination {
    const DEFAULT: Self = Self {
        fusion: Fusion::ReciprocalRank { constant: RANK_CONSTANT_DEFAULT },
        window: WINDOW_DEFAULT,
        score_name: None,
    };

    fn read(arguments: &mut Arguments<'_, '_>) -> Result<Self, SearchError> {
        let method = ["RRF", "LINEAR"].into_iter().find(|method| arguments.accept(method));
        let method = method.ok_or(bad("COMBINE", "Expected RRF or LINEAR"))?;
        let mut combination = Self::DEFAULT;
        let mut weights = [None; 2];
        for &[name, value] in pairs(method, arguments.counted(method)?)? {
            match (method, keyword(name).as_str()) {
                (_, "WINDOW") => combination.window = count("WINDOW", value)?,
                (_, "YIELD_SCORE_AS") => combination.score_name = Some(score_name(value)?),
                ("RRF", "CONSTANT") => {
                    let constant = number("CONSTANT", value, |constant| constant >= 0.0)?;
                    combination.fusion = Fusion::ReciprocalRank { constant };
                }
                ("LINEAR", "ALPHA") => weights[0] = Some(number("ALPHA", value, |_| true)?),
                ("LINEAR", "BETA") => weights[1] = Some(number("BETA", value, |_| true)?),
                _ => return Err(unknown(name)),
            }
        }
        read_score_name(arguments, &mut combination.score_name)?;
        check_limit(combination.window, ROWS_MAX, "rows in a WINDOW")?;
        match weights {
            [Some(alpha), Some(beta)] => combination.fusion = Fusion::Linear { weights: [alpha, beta] },
            [None, None] if method == "LINEAR" => combination.fusion = Fusion::Linear { weights: WEIGHTS_DEFAULT },
            [None, None] => {}
            [Some(_), None] | [None, Some(_)] => return Err(bad("LINEAR", "Expected both ALPHA and BETA, or neither")),
        }
        Ok(combination)
    }
}

fn check_no_vectors(query: &Query) -> Result<(), SearchError> {
    match query.vector_clauses().next() {
        Some(_) => Err(SearchError::InvalidQuery("the queries of FT.HYBRID cannot have vector clauses")),
        None => Ok(()),
    }
}

fn pairs<'a, 'w>(option: &'static str, words: &'w [&'a [u8]]) -> Result<&'w [Pair<'a>], SearchError> {
    let (pairs, []) = words.as_chunks() else { return Err(bad(option, "Expected pairs of name and value")) };
    Ok(pairs)
}

fn counted_score_name(attributes: &[Pair<'_>]) -> Result<Option<Bytes>, SearchError> {
    let pair = attributes.iter().rfind(|[name, _]| keyword(name) == "YIELD_SCORE_AS");
    pair.map(|[_, value]| score_name(value)).transpose()
}

/// Reads a `YIELD_SCORE_AS` behind a clause's counted words. Clients put the option either there or among those words.
fn read_score_name(arguments: &mut Arguments<'_, '_>, name: &mut Option<Bytes>) -> Result<(), SearchError> {
    if !arguments.accept("YIELD_SCORE_AS") {
        return Ok(());
    }
    match name.replace(score_name(arguments.value("YIELD_SCORE_AS")?)?) {
        Some(_) => Err(bad("YIELD_SCORE_AS", "It may be given only once in a clause")),
        None => Ok(()),
    }
}

/// Whether the words begin with `YIELD_SCORE_AS name` and then the vector side's `FILTER`, as in Redis's manual. Redis
/// itself takes a `FILTER` behind the name for a stage, so only one that cannot be a stage belongs to the vector side:
/// it has a count, or `COMBINE` follows it.
fn is_name_before_filter(words: &[&[u8]]) -> bool {
    let [option, _, filter, first, next, ..] = words else { return false };
    let is_no_stage = parse::<usize>(first).is_some() || keyword(next) == "COMBINE";
    keyword(option) == "YIELD_SCORE_AS" && keyword(filter) == "FILTER" && is_no_stage
}

fn score_name(name: &[u8]) -> Result<Bytes, SearchError> {
    check_limit(name.len(), SCORE_NAME_BYTES_MAX, "bytes in the name of a score")?;
    Ok(Bytes::copy_from_slice(name))
}

fn count(name: &'static str, word: &[u8]) -> Result<usize, SearchError> {
    parse(word).filter(|count| *count > 0).ok_or_else(|| SearchError::InvalidValue { name, value: echo(word) })
}

fn number(name: &'static str, word: &[u8], is_valid: fn(f64) -> bool) -> Result<f64, SearchError> {
    let number = parse_number(word).filter(|number| number.is_finite() && is_valid(*number));
    number.ok_or_else(|| SearchError::InvalidValue { name, value: echo(word) })
}

fn unknown(word: &[u8]) -> SearchError {
    match keyword(word).as_str() {
        option @ ("DIALECT" | "WITHCURSOR" | "WITHSCORES" | "EXPLAINSCORE") => {
            SearchError::Unsupported(format!("{option} in FT.HYBRID"))
        }
        _ => SearchError::UnknownArgument(echo(word)),
    }
}

fn bad(option: &'static str, reason: &'static str) -> SearchError {
    SearchError::BadArgument { option, reason }
}
