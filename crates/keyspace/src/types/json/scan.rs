//! Finds the values in canonical text, which is trusted to be well formed. Hot path.
//!
//! A child of an array or object is a *label* and a value. The label is `"name":` in an object, and empty in an array.

use std::ops::Range;

/// The length, with its quotes, of the string that `text` starts with. It exceeds the text's if the text ends first.
pub fn string_len(text: &[u8]) -> usize {
    let mut at = 1;
    loop {
        match text.get(at) {
            None | Some(b'"') => return at + 1,
            Some(b'\\') => at += 2,
            Some(_) => at += 1,
        }
    }
}

/// The length of the value that `text` starts with; `None` for an array or object longer than `container_bytes_max`.
pub fn value_len(text: &[u8], container_bytes_max: usize) -> Option<usize> {
    match text.first()? {
        b'"' => Some(string_len(text)),
        b'[' | b'{' => container_len(&text[..text.len().min(container_bytes_max)]),
        _ => Some(text.iter().position(|byte| matches!(byte, b',' | b']' | b'}')).unwrap_or(text.len())),
    }
}

/// The length of the label that `child` starts with, in a container that opens with `bracket`.
pub fn label_len(bracket: u8, child: &[u8]) -> usize {
    if bracket == b'{' { string_len(child) + 1 } else { 0 }
}

/// Where the label and the value of the child at offset `start` lie; `None` behind the container's last child.
pub fn child_at(container: &[u8], start: usize) -> Option<[Range<usize>; 2]> {
    let child = container.get(start..).filter(|rest| rest.len() > 1)?;
    let middle = start + label_len(container[0], child);
    Some([start..middle, middle..middle + value_len(&container[middle..], usize::MAX)?])
}

/// Where the value at `location` lies. It must exist.
pub fn find(text: &[u8], location: &[u32]) -> Range<usize> {
    location.iter().fold(0..text.len(), |outer, index| {
        let container = &text[outer.clone()];
        let [_, value] = child_at(container, skip(container, 1, *index as usize)).expect("the child exists");
        outer.start + value.start..outer.start + value.end
    })
}

/// The container with `children`, which are separated by commas, in place of those at `indexes`.
pub fn splice(container: &[u8], indexes: Range<usize>, children: &[u8]) -> Vec<u8> {
    let start = skip(container, 1, indexes.start);
    let last = container.len() - 1;
    let end = skip(container, start, indexes.len());
    let runs = [container.get(1..start - 1), Some(children), container.get(end..last)];
    let runs: Vec<&[u8]> = runs.into_iter().flatten().filter(|run| !run.is_empty()).collect();
    [&container[..1], &runs.join(&b','), &container[last..]].concat()
}

/// The offset of the child that is `count` places behind the one at offset `start`.
fn skip(container: &[u8], start: usize, count: usize) -> usize {
    (0..count).fold(start, |start, _| child_at(container, start).expect("the child exists")[1].end + 1)
}

fn container_len(text: &[u8]) -> Option<usize> {
    let mut at = 1;
    let mut depth = 1;
    while depth > 0 {
        match text.get(at)? {
            b'"' => at += string_len(&text[at..]) - 1,
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            _ => (),
        }
        at += 1;
    }
    Some(at)
}
