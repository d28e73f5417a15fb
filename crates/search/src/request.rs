//! What each group is asked: the arguments of FT.SEARCH, or the search at the start of an aggregate.

use std::ops::Range;

use bytes::Bytes;

use super::arguments::{Arguments, keyword};
use super::definition::{Definition, KeyType};
use super::error::{SearchError, check_limit, echo};
use super::field::{FieldKind, Flag};
use super::geo::Circle;
use super::order::{Direction, Order, SortKey};
use super::part::ROWS_MAX;
use super::points::Extent;
use super::query::{Node, Proximity, Query, QueryOptions, numeric_extent};
use super::scoring::Scorer;

const DEFAULT_PAGE: Range<usize> = 0..10;
/// Limit on the entries of RETURN and LOAD, and on the FILTER and GEOFILTER options.
const LISTED_FIELDS_MAX: usize = 1024;
const IN_KEYS_MAX: usize = 65_536;

#[derive(Debug, Clone, PartialEq)]
pub struct Request {
    pub(super) query: Query,
    pub(super) scorer: Scorer,
    pub(super) order: Order,
    /// An aggregate's page starts at 0.
    pub(super) page: Range<usize>,
    /// The first fields of a row.
    pub(super) columns: Vec<Column>,
    /// Whether the whole content follows the columns.
    pub(super) loads_all: bool,
    /// False if the reply has only keys.
    pub(super) has_content: bool,
    pub(super) has_scores: bool,
    pub(super) has_sort_keys: bool,
    pub(super) timeout_ms: Option<u64>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Column {
    pub name: Bytes,
    pub source: Source,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Source {
    /// A hash field or a JSON path.
    Content(Bytes),
    /// The position of a vector clause.
    Distance(usize),
    Key,
}

/// The search at the start of an aggregate.
#[derive(Default)]
pub(crate) struct RowOptions<'a> {
    pub query: &'a [u8],
    pub parsing: QueryOptions<'a>,
    pub scorer: Option<&'a [u8]>,
    pub timeout_ms: Option<u64>,
    pub with_scores: bool,
    /// An attribute, a hash field or a JSON path, and its name in the row.
    pub loads: Vec<(Bytes, Bytes)>,
    pub loads_all: bool,
}

/// The options of FT.SEARCH that can only be resolved when all have been read.
#[derive(Default)]
struct Pending<'a> {
    options: QueryOptions<'a>,
    /// A source and its name in the row.
    returned: Option<Vec<(&'a [u8], &'a [u8])>>,
    sort_by: Option<(&'a [u8], Direction)>,
    filters: Vec<Node>,
}

impl Request {
    /// Reads the words after `FT.SEARCH name`.
    pub fn parse(definition: &Definition, words: &[&[u8]]) -> Result<Self, SearchError> {
        let mut arguments = Arguments(words);
        let text = arguments.value("FT.SEARCH")?;
        let mut request = Self { page: DEFAULT_PAGE, has_content: true, ..Self::for_keys(definition, 0) };
        let mut pending = Pending::default();
        while let Some(word) = arguments.next_word() {
            request.read_option(definition, word, &mut arguments, &mut pending)?;
            check_limit(pending.filters.len(), LISTED_FIELDS_MAX, "filters in a search")?;
        }
        request.query = Query::parse(definition, text, &pending.options)?;
        if !pending.filters.is_empty() {
            pending.filters.push(std::mem::replace(&mut request.query.filter, Node::Nothing));
            request.query.filter = Node::And(pending.filters, Proximity::default());
        }
        request.order = request.order_by(definition, pending.sort_by)?;
        request.has_content &= pending.returned.as_ref().is_none_or(|returned| !returned.is_empty());
        match pending.returned {
            _ if !request.has_content => {}
            Some(returned) => {
                returned.into_iter().for_each(|column| request.add_column(definition, column));
                request.columns.sort_by_key(|column| !matches!(column.source, Source::Distance(_)));
            }
            None => {
                request.loads_all = true;
                request.add_distance_columns();
                // Redis shows the value that it sorted by, which a JSON document does not have under that name.
                if let Some((name, _)) = pending.sort_by.filter(|_| definition.key_type == KeyType::Json) {
                    request.add_column(definition, (name, name));
                }
            }
        }
        Ok(request)
    }

    /// A request for all matches, or for the k nearest. Rows are ordered by distance, else by score if they have one.
    pub(crate) fn for_rows(definition: &Definition, rows: RowOptions<'_>) -> Result<Self, SearchError> {
        check_limit(rows.loads.len(), LISTED_FIELDS_MAX, "loaded fields")?;
        let mut request = Self {
            query: Query::parse(definition, rows.query, &rows.parsing)?,
            scorer: rows.scorer.map(Scorer::parse).transpose()?.unwrap_or_default(),
            order: if rows.with_scores { Order::Score } else { Order::Key },
            page: 0..usize::MAX,
            columns: Vec::new(),
            loads_all: rows.loads_all,
            has_content: true,
            has_scores: rows.with_scores,
            has_sort_keys: false,
            timeout_ms: rows.timeout_ms,
        };
        if request.query.knn.is_some() {
            request.order = Order::Nearest;
        }
        request.add_distance_columns();
        rows.loads.iter().for_each(|(source, name)| request.add_column(definition, (source, name)));
        Ok(request)
    }

    /// A request for any `count_max` keys of the index.
    pub fn for_keys(_definition: &Definition, count_max: usize) -> Self {
        Self {
            query: Query { filter: Node::All, ranges: Vec::new(), knn: None },
            scorer: Scorer::default(),
            order: Order::Any,
            page: 0..count_max.min(ROWS_MAX),
            columns: Vec::new(),
            loads_all: false,
            has_content: false,
            has_scores: false,
            has_sort_keys: false,
            timeout_ms: None,
        }
    }

    /// The TIMEOUT option. In Redis, 0 means no limit.
    pub fn timeout_ms(&self) -> Option<u64> {
        self.timeout_ms
    }

    /// The names under which rows have distances.
    pub(super) fn distance_names(&self) -> impl Iterator<Item = &Bytes> {
        self.query.vector_clauses().filter_map(|clause| clause.distance_name.as_ref())
    }

    fn read_option<'a>(
        &mut self,
        definition: &Definition,
        word: &[u8],
        arguments: &mut Arguments<'a, '_>,
        pending: &mut Pending<'a>,
    ) -> Result<(), SearchError> {
        match keyword(word).as_str() {
            "NOCONTENT" => self.has_content = false,
            "WITHSCORES" => self.has_scores = true,
            "WITHSORTKEYS" => self.has_sort_keys = true,
            "SCORER" => self.scorer = Scorer::parse(arguments.value("SCORER")?)?,
            "TIMEOUT" => self.timeout_ms = Some(arguments.number("TIMEOUT")?),
            "LIMIT" => {
                let offset: usize = arguments.number("LIMIT")?;
                let count: usize = arguments.number("LIMIT")?;
                check_limit(offset.saturating_add(count), ROWS_MAX, "results in LIMIT, including the offset")?;
                self.page = if count == 0 { 0..0 } else { offset..offset + count };
            }
            "SORTBY" => {
                let name = arguments.value("SORTBY")?;
                let is_descending = !arguments.accept("ASC") && arguments.accept("DESC");
                let direction = if is_descending { Direction::Descending } else { Direction::Ascending };
                if pending.sort_by.replace((name.strip_prefix(b"@").unwrap_or(name), direction)).is_some() {
                    return Err(SearchError::BadArgument {
                        option: "SORTBY",
                        reason: "Only one field can be sorted by",
                    });
                }
            }
            "RETURN" => {
                read_returned(Arguments(arguments.counted("RETURN")?), pending.returned.get_or_insert_default())?
            }
            "INKEYS" => {
                let keys = arguments.counted("INKEYS")?;
                check_limit(keys.len(), IN_KEYS_MAX, "keys in INKEYS")?;
                pending.filters.push(Node::Keys(keys.iter().map(|key| Bytes::copy_from_slice(key)).collect()));
            }
            "FILTER" => pending.filters.push(read_filter(definition, &FieldKind::Numeric, arguments)?),
            "GEOFILTER" => pending.filters.push(read_filter(definition, &FieldKind::Geo, arguments)?),
            _ => pending.options.read(word, arguments)?,
        }
        Ok(())
    }

    fn order_by(&self, definition: &Definition, sort_by: Option<(&[u8], Direction)>) -> Result<Order, SearchError> {
        let Some((name, direction)) = sort_by else {
            return Ok(if self.query.knn.is_some() { Order::Nearest } else { Order::Score });
        };
        match (self.query.distance_named(name), definition.field(name)) {
            // This order needs fewer rows from each group, but its rows have no sort value.
            (Some(clause), _)
                if clause == self.query.ranges.len() && direction == Direction::Ascending && !self.has_sort_keys =>
            {
                Ok(Order::Nearest)
            }
            (Some(clause), _) => Ok(Order::By(SortKey::Distance(clause), direction)),
            (None, Some((_, field))) if matches!(field.kind, FieldKind::Vector(_)) => {
                Err(SearchError::BadArgument { option: "SORTBY", reason: "Cannot sort by a vector field" })
            }
            (None, Some((position, _))) => Ok(Order::By(SortKey::Field(position), direction)),
            (None, None) => Err(SearchError::UnknownProperty(echo(name))),
        }
    }

    fn add_distance_columns(&mut self) {
        let column = |name: &Bytes| {
            Some(Column { name: name.clone(), source: Source::Distance(self.query.distance_named(name)?) })
        };
        self.columns = self.distance_names().filter_map(column).collect();
    }

    /// Adds a column for a source and its name in the row, unless a column has that name.
    fn add_column(&mut self, definition: &Definition, (source, name): (&[u8], &[u8])) {
        if self.columns.iter().any(|column| column.name == name) {
            return;
        }
        let source = match (self.query.distance_named(source), definition.field(source)) {
            (Some(clause), _) => Source::Distance(clause),
            (None, Some((_, field))) => Source::Content(field.identifier.clone()),
            (None, None) if source == b"__key" => Source::Key,
            (None, None) => Source::Content(Bytes::copy_from_slice(source)),
        };
        self.columns.push(Column { name: Bytes::copy_from_slice(name), source });
    }
}

fn read_returned<'a>(mut list: Arguments<'a, '_>, returned: &mut Vec<(&'a [u8], &'a [u8])>) -> Result<(), SearchError> {
    while let Some(source) = list.next_word() {
        check_limit(returned.len() + 1, LISTED_FIELDS_MAX, "fields in RETURN")?;
        returned.push((source, if list.accept("AS") { list.value("RETURN")? } else { source }));
    }
    Ok(())
}

/// The arguments of FILTER or GEOFILTER.
fn read_filter(
    definition: &Definition,
    kind: &FieldKind,
    arguments: &mut Arguments<'_, '_>,
) -> Result<Node, SearchError> {
    let option = if *kind == FieldKind::Geo { "GEOFILTER" } else { "FILTER" };
    let mut next = || arguments.value(option);
    let name = next()?;
    let extent = if *kind == FieldKind::Geo {
        let reason = "Expected a longitude, a latitude, a radius and m, km, mi or ft";
        Extent::Circle(
            Circle::parse([next()?, next()?, next()?, next()?]).ok_or(SearchError::BadArgument { option, reason })?,
        )
    } else {
        numeric_extent([next()?, next()?])?
    };
    let field = definition.field(name).filter(|(_, field)| field.kind == *kind && !field.has(Flag::NoIndex));
    let (field, _) = field.ok_or_else(|| SearchError::WrongFieldType { name: echo(name), expected: kind.name() })?;
    Ok(Node::Points { field, extent })
}
