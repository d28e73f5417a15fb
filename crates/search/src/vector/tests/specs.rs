//! The attributes of a field, and the decoding of vectors.

use super::super::element::Element;
use super::super::{Algorithm, VectorError, VectorSpec};
use super::model::parse;

#[test]
fn a_spec_survives_its_words() {
    for text in [
        "SVS-VAMANA TYPE FLOAT16 DIM 9 DISTANCE_METRIC IP GRAPH_MAX_DEGREE 7 SEARCH_WINDOW_SIZE 3 COMPRESSION leanvec8x8",
        "flat type float16 dim 3 distance_metric ip initial_cap 100 block_size 1024",
        "HNSW DIM 32768 TYPE UINT8 DISTANCE_METRIC COSINE M 512 EF_CONSTRUCTION 4096 EF_RUNTIME 7 EPSILON 1e-9",
    ] {
        let spec = parse(text).unwrap();
        let words = spec.to_words();
        let attributes: Vec<&[u8]> = words[2..].iter().map(|word| &word[..]).collect();
        assert_eq!(words[1], attributes.len().to_string());
        assert_eq!(VectorSpec::parse(&words[0], &attributes), Ok(spec));
    }
    let defaults = Algorithm::Hnsw { m: 16, ef_construction: 200, ef_runtime: 10, epsilon: 0.01 };
    assert_eq!(parse("HNSW TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2").unwrap().algorithm, defaults);
    let vamana = "SVS-VAMANA TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2";
    assert_eq!(parse(vamana).unwrap().algorithm, defaults);
    let tuned = parse(&format!("{vamana} GRAPH_MAX_DEGREE 40 CONSTRUCTION_WINDOW_SIZE 50 SEARCH_WINDOW_SIZE 60"));
    assert_eq!(tuned.unwrap().algorithm, Algorithm::Hnsw { m: 20, ef_construction: 50, ef_runtime: 60, epsilon: 0.01 });
}

#[test]
fn a_bad_spec_is_refused_with_its_reason() {
    for (text, reason) in [
        ("IVF DIM 2", "algorithm: expected FLAT, HNSW or SVS-VAMANA"),
        ("SVS-VAMANA M 8", "algorithm SVS-VAMANA: M"),
        ("HNSW GRAPH_MAX_DEGREE 8", "algorithm HNSW: GRAPH_MAX_DEGREE"),
        ("SVS-VAMANA GRAPH_MAX_DEGREE 1025", "GRAPH_MAX_DEGREE: expected an integer from 1 to 1024"),
        ("SVS-VAMANA COMPRESSION zip", "LeanVec4x8 or LeanVec8x8"),
        ("SVS-VAMANA TYPE FLOAT32 DIM 4 DISTANCE_METRIC L2 COMPRESSION LVQ8 REDUCE 2", "LeanVec COMPRESSION with it"),
        ("FLAT DIM", "got 1 but expected even number"),
        ("FLAT M 16", "Bad arguments for algorithm FLAT: M"),
        ("FLAT DIM 2 DISTANCE_METRIC L2", "cannot create FLAT index without specifying TYPE argument"),
        ("HNSW TYPE INT8 DISTANCE_METRIC L2", "cannot create HNSW index without specifying DIM argument"),
        ("FLAT TYPE INT8 DIM 2", "without specifying DISTANCE_METRIC argument"),
        ("FLAT TYPE INT32", "TYPE: expected FLOAT16, BFLOAT16, FLOAT32, FLOAT64, INT8 or UINT8"),
        ("FLAT DISTANCE_METRIC L1", "DISTANCE_METRIC: expected L2, IP or COSINE"),
        ("FLAT DIM 0", "DIM: expected an integer from 1 to 32768"),
        ("FLAT DIM 32769", "DIM: expected an integer from 1 to 32768"),
        ("HNSW M 1", "M: expected an integer from 2 to 512"),
        ("HNSW M 513", "M: expected an integer from 2 to 512"),
        ("HNSW EF_CONSTRUCTION 4097", "EF_CONSTRUCTION: expected an integer from 1 to 4096"),
        ("HNSW EF_RUNTIME -1", "EF_RUNTIME: expected an integer from 1 to 1000000"),
        ("HNSW EPSILON nan", "EPSILON: expected a positive number"),
        ("HNSW a\r\nb 1", "HNSW: a\\r\\nb"),
    ] {
        let error = parse(text).unwrap_err().to_string();
        assert!(error.ends_with(reason), "{text}: {error}");
    }
}

#[test]
fn a_vector_of_the_wrong_size_is_refused() {
    let spec = parse("FLAT TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2").unwrap();
    assert_eq!(
        spec.decode(&[0; 7]).unwrap_err().to_string(),
        "Error parsing vector similarity query: query vector blob size (7) does not match index's expected size (8)."
    );
    assert_eq!(spec.of_numbers(&[1.0]), Err(VectorError::ComponentCount { count: 1, expected: 2 }));
}

#[test]
fn a_component_that_is_not_finite_or_does_not_fit_is_refused() {
    for (element, too_large) in [
        ("FLOAT16", 65520.0),
        ("BFLOAT16", 3.4e38),
        ("FLOAT32", 1e39),
        ("FLOAT64", 1e39),
        ("INT8", 128.0),
        ("INT8", 0.5),
        ("UINT8", -1.0),
    ] {
        let spec = parse(&format!("FLAT TYPE {element} DIM 2 DISTANCE_METRIC L2")).unwrap();
        for number in [too_large, f64::NAN, f64::INFINITY, f64::NEG_INFINITY] {
            assert_eq!(spec.of_numbers(&[1.0, number]), Err(VectorError::BadComponent { position: 1, element }));
        }
    }
}

#[test]
fn numbers_round_to_the_nearest_16_bit_float() {
    for (element, number, bits) in [
        (Element::Float16, 1.0, 0x3c00),
        (Element::Float16, -0.1, 0xae66),
        (Element::Float16, 65519.0, 0x7bff),
        (Element::Float16, 2049.0, 0x6800),
        (Element::Float16, 2051.0, 0x6802),
        (Element::Float16, 6e-8, 0x0001),
        (Element::BFloat16, -0.1, 0xbdcd),
        (Element::BFloat16, 257.0, 0x4380),
        (Element::BFloat16, 259.0, 0x4382),
    ] {
        let mut bytes = Vec::new();
        element.append(number, &mut bytes).unwrap();
        assert_eq!(bytes, u16::to_le_bytes(bits), "{element:?} {number}");
    }
    for bits in (0..=u16::MAX).step_by(7) {
        for element in [Element::Float16, Element::BFloat16] {
            let value = element.values(&bits.to_le_bytes()).next().unwrap();
            let mut bytes = Vec::new();
            element.append(value, &mut bytes).unwrap();
            assert!(!value.is_finite() || bytes == bits.to_le_bytes(), "{element:?} {bits:x}");
        }
    }
}
