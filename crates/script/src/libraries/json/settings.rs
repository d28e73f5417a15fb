//! The settings of a `cjson` table, and the functions with which a script reads and changes them.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::libraries::call::Call;
use crate::libraries::error::{ArgumentFault, LibraryError};
use crate::stack::{Step, Value};

/// A table is encoded as an array, even when it is empty, if this field of its metatable is true.
pub const ARRAY_MARK: &str = "__is_cjson_array";
const PRECISION_MAX: usize = 14;
const COUNT_MAX: usize = i32::MAX as usize;

/// The settings that the functions of one `cjson` table share.
#[derive(Clone, Default)]
pub struct SharedSettings(Arc<Mutex<Settings>>);

#[derive(Clone, Copy)]
pub struct Settings {
    pub encode_depth_max: usize,
    pub decode_depth_max: usize,
    /// The significant digits of an encoded number.
    pub precision: usize,
    pub non_finite: NonFinite,
    /// Whether to decode numbers that JSON forbids: infinities, NaN, hexadecimal, a plus sign and leading zeros.
    pub decodes_invalid_numbers: bool,
    /// Whether decoded arrays get a metatable with [`ARRAY_MARK`].
    pub marks_arrays: bool,
    /// An array is too sparse if its last index exceeds both `sparse_safe` and `sparse_ratio` times the number of its
    /// elements. With a ratio of 0, no array is.
    pub sparse_ratio: usize,
    pub sparse_safe: usize,
    /// Whether an array that is too sparse is encoded as an object. Otherwise it is an error.
    pub converts_sparse: bool,
    /// Reported back to the script and otherwise unused: no buffer outlives a call.
    keeps_buffer: bool,
}

/// How infinities and NaN are encoded.
#[derive(Clone, Copy)]
pub enum NonFinite {
    Refused,
    Named,
    Null,
}

/// Changes the settings for which the call has arguments other than nil, and pushes their current values.
type Accessor = fn(&mut Call<'_>, &mut Settings) -> Result<(), LibraryError>;

/// Each function's name, the most arguments that it takes, and its body.
pub const ACCESSORS: [(&str, usize, Accessor); 8] = [
    ("encode_max_depth", 1, |call, settings| count(call, 1, &mut settings.encode_depth_max, 1..=COUNT_MAX)),
    ("decode_max_depth", 1, |call, settings| count(call, 1, &mut settings.decode_depth_max, 1..=COUNT_MAX)),
    ("encode_number_precision", 1, |call, settings| count(call, 1, &mut settings.precision, 1..=PRECISION_MAX)),
    ("encode_keep_buffer", 1, |call, settings| switch(call, &mut settings.keeps_buffer)),
    ("decode_invalid_numbers", 1, |call, settings| switch(call, &mut settings.decodes_invalid_numbers)),
    ("decode_array_with_array_mt", 1, |call, settings| switch(call, &mut settings.marks_arrays)),
    ("encode_invalid_numbers", 1, encode_invalid_numbers),
    ("encode_sparse_array", 3, |call, settings| {
        switch(call, &mut settings.converts_sparse)?;
        count(call, 2, &mut settings.sparse_ratio, 0..=COUNT_MAX)?;
        count(call, 3, &mut settings.sparse_safe, 0..=COUNT_MAX)
    }),
];

impl SharedSettings {
    pub fn get(&self) -> Settings {
        *self.0.lock()
    }

    pub fn set(&self, settings: Settings) {
        *self.0.lock() = settings;
    }

    pub fn reset(&self) {
        self.set(Settings::default());
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            encode_depth_max: 1000,
            decode_depth_max: 1000,
            precision: PRECISION_MAX,
            non_finite: NonFinite::Refused,
            decodes_invalid_numbers: true,
            marks_arrays: false,
            sparse_ratio: 2,
            sparse_safe: 10,
            converts_sparse: false,
            keeps_buffer: true,
        }
    }
}

fn encode_invalid_numbers(call: &mut Call<'_>, settings: &mut Settings) -> Result<(), LibraryError> {
    if matches!(call.optional(1)?, Some(Value::String(b"null"))) {
        settings.non_finite = NonFinite::Null;
    } else if call.optional(1)?.is_some() {
        settings.non_finite = if is_on(call)? { NonFinite::Named } else { NonFinite::Refused };
    }
    call.push(match settings.non_finite {
        NonFinite::Refused => Step::Boolean(false),
        NonFinite::Named => Step::Boolean(true),
        NonFinite::Null => Step::String(b"null".into()),
    })
}

fn switch(call: &mut Call<'_>, setting: &mut bool) -> Result<(), LibraryError> {
    if call.optional(1)?.is_some() {
        *setting = is_on(call)?;
    }
    call.push(Step::Boolean(*setting))
}

/// Reads the first argument, which is a boolean, "on" or "off".
fn is_on(call: &mut Call<'_>) -> Result<bool, LibraryError> {
    const QUOTED_BYTES_MAX: usize = 128;
    if let Some(Value::Boolean(is_on)) = call.optional(1)? {
        return Ok(is_on);
    }
    match call.string(1)? {
        b"on" => Ok(true),
        b"off" => Ok(false),
        word => {
            let quoted = String::from_utf8_lossy(&word[..word.len().min(QUOTED_BYTES_MAX)]);
            Err(call.bad_argument(1, ArgumentFault::Option(quoted.into_owned())))
        }
    }
}

fn count(
    call: &mut Call<'_>,
    position: usize,
    setting: &mut usize,
    range: std::ops::RangeInclusive<usize>,
) -> Result<(), LibraryError> {
    if let Some(count) = call.optional_integer(position)? {
        // Redis blames the first argument, whichever is out of range.
        let out_of_range = || call.bad_argument(1, ArgumentFault::Range { min: *range.start(), max: *range.end() });
        *setting = usize::try_from(count).ok().filter(|count| range.contains(count)).ok_or_else(out_of_range)?;
    }
    call.push(Step::Number(*setting as f64))
}
