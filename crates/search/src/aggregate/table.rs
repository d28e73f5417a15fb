//! The rows that pass through the stages, and the finished result that a reply or a cursor takes them from.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use kvorum_protocol::{Protocol, Reply};
use serde::{Deserialize, Serialize};

use super::limits::MADE_BYTES;
use super::value::Value;
use crate::SearchError;
use crate::reply::reply_results;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Record {
    /// One value for each column that has been loaded or computed.
    pub cells: Vec<Value>,
    /// The fields of `LOAD *` that no stage names. They have no columns, because each hash may have different ones.
    pub other_fields: Vec<(Bytes, Bytes)>,
}

/// The result of an aggregation.
#[derive(Debug)]
pub struct Table {
    /// The name and the column of each property, in the order of the reply.
    properties: Vec<(Bytes, usize)>,
    records: VecDeque<Record>,
    /// The number of rows, including those that the last `LIMIT` or `MAX` cut off.
    total: usize,
    bytes: usize,
}

impl Table {
    pub(super) fn new(
        properties: Vec<(Bytes, usize)>,
        mut records: Vec<Record>,
        total: usize,
    ) -> Result<Self, SearchError> {
        // § Values that share their memory are repeated in the reply, and so are the names. Both count in every row.
        let names_bytes: usize = properties.iter().map(|(name, _)| name.len()).sum();
        let mut bytes = 0;
        for record in &records {
            bytes += record.bytes() + names_bytes;
            MADE_BYTES.check(bytes)?;
        }
        records.shrink_to_fit();
        Ok(Self { properties, records: records.into(), total, bytes })
    }

    /// An estimate of the memory of the whole result. It does not fall when rows are taken.
    pub fn bytes(&self) -> u64 {
        self.bytes as u64
    }

    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Removes up to `count_max` rows and writes them as one reply, without the array that a cursor puts around it.
    pub fn reply_next(&mut self, count_max: usize, reply: &mut Reply) {
        let count = count_max.min(self.records.len());
        let records = self.records.drain(..count);
        match reply.protocol() {
            Protocol::Resp2 => {
                reply.array(1 + count);
                reply.integer(self.total as i64);
                records.for_each(|record| record.reply(&self.properties, reply));
            }
            Protocol::Resp3 => reply_results(records, self.total as i64, 1, reply, |record, reply| {
                reply.simple("extra_attributes");
                record.reply(&self.properties, reply);
            }),
        }
    }

    /// Writes all rows as the reply of FT.HYBRID.
    pub fn reply_hybrid(&self, took: Duration, reply: &mut Reply) {
        reply.map(4);
        reply.simple("total_results");
        reply.integer(self.total as i64);
        reply.simple("results");
        reply.array(self.records.len());
        self.records.iter().for_each(|record| record.reply(&self.properties, reply));
        reply.simple("warnings");
        reply.array(0);
        reply.simple("execution_time");
        // Clients take 0 for a query that has not run.
        reply.double(took.as_micros().max(1) as f64 / 1000.0);
    }
}

impl Record {
    /// The size in memory, counting shared contents in full.
    pub fn bytes(&self) -> usize {
        let others = self.other_fields.iter().map(|field| size_of_val(field) + field.0.len() + field.1.len());
        size_of::<Self>() + self.cells.iter().map(Value::bytes).chain(others).sum::<usize>()
    }

    /// A document's row has all its columns from the start, and a group's row grows.
    pub fn set(&mut self, column: usize, value: Value) {
        if let Some(cell) = self.cells.get_mut(column) {
            *cell = value;
        } else {
            self.cells.reserve_exact(1);
            self.cells.push(value);
        }
    }

    fn reply(&self, properties: &[(Bytes, usize)], reply: &mut Reply) {
        let shown = properties.iter().filter(|(_, column)| !matches!(self.cells[*column], Value::Missing));
        reply.map(shown.clone().count() + self.other_fields.len());
        for (name, column) in shown {
            reply.bulk(name);
            self.cells[*column].reply(reply);
        }
        for (name, value) in &self.other_fields {
            reply.bulk(name);
            reply.bulk(value);
        }
    }
}
