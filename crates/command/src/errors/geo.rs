//! The error replies of the geo commands.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GeoError {
    /// Holds the two numbers as they are printed.
    #[error("ERR invalid longitude,latitude pair {0}")]
    InvalidPoint(String),
    #[error("ERR unsupported unit provided. please use M, KM, FT, MI")]
    Unit,
    #[error("ERR need numeric {0}")]
    NotNumeric(&'static str),
    #[error("ERR radius cannot be negative")]
    RadiusNegative,
    #[error("ERR height or width cannot be negative")]
    BoxNegative,
    #[error("ERR could not decode requested zset member")]
    NoSuchMember,
    #[error("ERR COUNT must be > 0")]
    CountNotPositive,
    #[error("ERR the ANY argument requires COUNT argument")]
    AnyWithoutCount,
    #[error("ERR {0} is not compatible with WITHDIST, WITHHASH and WITHCOORD options")]
    StoreWithDetails(&'static str),
    #[error("ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for {0}")]
    NoCenter(&'static str),
    #[error("ERR exactly one of BYRADIUS and BYBOX can be specified for {0}")]
    NoShape(&'static str),
    #[error("ERR invalid number of vertices")]
    VertexCount,
    #[error("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices")]
    TooFewVertices,
    /// These two are our own.
    #[error("ERR a polygon can have at most {0} vertices")]
    TooManyVertices(usize),
    #[error("ERR too many places are near this polygon; use fewer vertices or a smaller area")]
    PolygonTooCostly,
}
