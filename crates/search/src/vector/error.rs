//! The errors of vector fields and vector queries. Each text is the reply on the wire.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VectorError {
    #[error("Bad arguments for vector similarity algorithm: expected FLAT, HNSW or SVS-VAMANA")]
    UnknownAlgorithm,
    #[error("Bad number of arguments for vector similarity index: got {0} but expected even number")]
    OddAttributeCount(usize),
    #[error("Bad arguments for algorithm {algorithm}: {attribute}")]
    UnknownAttribute { algorithm: &'static str, attribute: String },
    #[error("Missing mandatory parameter: cannot create {algorithm} index without specifying {attribute} argument")]
    MissingAttribute { algorithm: &'static str, attribute: &'static str },
    #[error("Bad arguments for vector similarity {attribute}: expected {expected}")]
    BadValue { attribute: &'static str, expected: &'static str },
    #[error("Bad arguments for vector similarity {attribute}: expected an integer from {min} to {max}")]
    OutOfRange { attribute: &'static str, min: usize, max: usize },
    #[error(
        "Error parsing vector similarity query: query vector blob size ({size}) does not match index's expected size \
         ({expected})."
    )]
    BlobSize { size: usize, expected: usize },
    #[error("Invalid vector length: expected {expected} components, got {count}")]
    ComponentCount { count: usize, expected: usize },
    #[error("Invalid vector: component {position} is not finite or is out of range for {element}")]
    BadComponent { position: usize, element: &'static str },
    #[error("Error parsing vector similarity query: the radius of a range query must not be negative")]
    BadRadius,
    #[error("Timeout limit was reached")]
    Timeout,
}
