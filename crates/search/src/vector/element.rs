//! The types of a vector's components, and their conversion from and to numbers. Components are little-endian.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Element {
    Float16,
    BFloat16,
    Float32,
    Float64,
    Int8,
    UInt8,
    /// Eight components of 0 or 1 in each byte, counted as one dimension. Only vector sets have these.
    Bits,
}

/// 2^112, the factor between the exponent biases of FLOAT32 (127) and FLOAT16 (15).
pub(super) const FLOAT16_SCALE: f32 = f32::from_bits((127 + 112) << 23);

impl Element {
    pub(super) const ALL: [Self; 6] =
        [Self::Float16, Self::BFloat16, Self::Float32, Self::Float64, Self::Int8, Self::UInt8];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Float16 => "FLOAT16",
            Self::BFloat16 => "BFLOAT16",
            Self::Float32 => "FLOAT32",
            Self::Float64 => "FLOAT64",
            Self::Int8 => "INT8",
            Self::UInt8 => "UINT8",
            Self::Bits => "BITS",
        }
    }

    /// The bytes of one component.
    pub(super) fn size(self) -> usize {
        match self {
            Self::Int8 | Self::UInt8 | Self::Bits => 1,
            Self::Float16 | Self::BFloat16 => 2,
            Self::Float32 => 4,
            Self::Float64 => 8,
        }
    }

    /// The values of the components in `bytes`.
    pub(super) fn values(self, bytes: &[u8]) -> impl Iterator<Item = f64> {
        bytes.chunks_exact(self.size()).map(move |b| match self {
            Self::Float16 => f64::from(float16_value(u16::from_le_bytes([b[0], b[1]]))),
            Self::BFloat16 => f64::from(f32::from_le_bytes([0, 0, b[0], b[1]])),
            Self::Float32 => f64::from(f32::from_le_bytes([b[0], b[1], b[2], b[3]])),
            Self::Float64 => f64::from_le_bytes([b[0], b[1], b[2], b[3], b[4], b[5], b[6], b[7]]),
            Self::Int8 => f64::from(b[0].cast_signed()),
            Self::UInt8 | Self::Bits => f64::from(b[0]),
        })
    }

    /// Appends `number` as a component. A float type rounds to the nearest value, which may be infinite. Returns `None`
    /// if an integer type cannot hold the number exactly.
    pub(super) fn append(self, number: f64, bytes: &mut Vec<u8>) -> Option<()> {
        match self {
            Self::Float16 => bytes.extend(float16_bits(number as f32).to_le_bytes()),
            Self::BFloat16 => bytes.extend(bfloat16_bits(number as f32).to_le_bytes()),
            Self::Float32 => bytes.extend((number as f32).to_le_bytes()),
            Self::Float64 => bytes.extend(number.to_le_bytes()),
            Self::Int8 => bytes.push(Some(number as i8).filter(|&n| f64::from(n) == number)?.cast_unsigned()),
            Self::UInt8 | Self::Bits => bytes.push(Some(number as u8).filter(|&n| f64::from(n) == number)?),
        }
        Some(())
    }
}

fn float16_value(bits: u16) -> f32 {
    if bits & 0x7c00 == 0x7c00 {
        return f32::NAN; // An infinity or NaN. Callers refuse both.
    }
    let bits = u32::from(bits);
    f32::from_bits((bits & 0x8000) << 16 | (bits & 0x7fff) << 13) * FLOAT16_SCALE
}

fn float16_bits(value: f32) -> u16 {
    let sign = (value.to_bits() >> 16) as u16 & 0x8000;
    let magnitude = value.abs();
    if magnitude.is_nan() || magnitude >= 65520.0 {
        return sign | 0x7c00;
    }
    if magnitude < 1.0 / 16384.0 {
        // Subnormal values are multiples of 2^-24.
        return sign | (magnitude * 16_777_216.0).round_ties_even() as u16;
    }
    let bits = (magnitude / FLOAT16_SCALE).to_bits();
    sign | ((bits + 0xfff + (bits >> 13 & 1)) >> 13) as u16
}

fn bfloat16_bits(value: f32) -> u16 {
    if value.is_nan() {
        return 0x7fc0;
    }
    let bits = value.to_bits();
    ((bits + 0x7fff + (bits >> 16 & 1)) >> 16) as u16
}
