//! What a word or a tag of a query matches. The texts in a pattern are normalized like the field's terms.

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Pattern {
    Exact(Vec<u8>),
    /// The word and, in fields that are stemmed, the other words with this stem.
    Stemmed {
        word: Vec<u8>,
        stem: Vec<u8>,
    },
    Prefix(Vec<u8>),
    Suffix(Vec<u8>),
    Infix(Vec<u8>),
    /// `*` stands for any characters and `?` for one, unless a backslash precedes them.
    Wildcard(Vec<u8>),
    /// Words within a Levenshtein distance.
    Fuzzy {
        letters: Vec<char>,
        distance_max: usize,
    },
}

impl Pattern {
    /// A prefix of every term that matches.
    pub(super) fn prefix(&self) -> &[u8] {
        match self {
            Self::Exact(text) | Self::Stemmed { word: text, .. } | Self::Prefix(text) => text,
            Self::Wildcard(text) => text.split(|byte| b"*?\\".contains(byte)).next().unwrap_or_default(),
            Self::Suffix(_) | Self::Infix(_) | Self::Fuzzy { .. } => &[],
        }
    }

    /// Roughly the steps that [`Self::matches`] takes at worst.
    pub(super) fn cost(&self, term: &[u8]) -> usize {
        let width = match self {
            Self::Exact(_) | Self::Stemmed { .. } | Self::Prefix(_) | Self::Suffix(_) => 0,
            Self::Infix(text) | Self::Wildcard(text) => text.len(),
            Self::Fuzzy { letters, .. } => letters.len(),
        };
        1 + width * term.len() / 16
    }

    /// Stems are not considered here: the dictionary looks them up.
    pub(super) fn matches(&self, term: &[u8]) -> bool {
        match self {
            Self::Exact(text) | Self::Stemmed { word: text, .. } => term == text,
            Self::Prefix(text) => term.starts_with(text),
            Self::Suffix(text) => term.ends_with(text),
            Self::Infix(text) => text.is_empty() || term.windows(text.len()).any(|window| window == text),
            Self::Wildcard(text) => matches_wildcard(text, term),
            Self::Fuzzy { letters, distance_max } => is_near(letters, term, *distance_max),
        }
    }
}

fn matches_wildcard(mut pattern: &[u8], mut term: &[u8]) -> bool {
    // The rest of the pattern behind the last star, and the part of the term that this star has not consumed.
    let mut retry = None;
    loop {
        (pattern, term) = match (pattern, term) {
            ([], []) | ([b'*'], _) => return true,
            ([b'*', rest @ ..], _) => *retry.insert((rest, term)),
            ([b'?', rest @ ..], [_, tail @ ..]) => {
                (rest, &tail[tail.iter().take_while(|byte| **byte & 0xc0 == 0x80).count()..])
            }
            ([b'\\', wanted, rest @ ..], [byte, tail @ ..]) if wanted == byte => (rest, tail),
            ([wanted, rest @ ..], [byte, tail @ ..]) if wanted == byte && *wanted != b'\\' => (rest, tail),
            _ => match retry {
                Some((rest, [_, tail @ ..])) => *retry.insert((rest, tail)),
                Some((_, [])) | None => return false,
            },
        };
    }
}

fn is_near(letters: &[char], term: &[u8], distance_max: usize) -> bool {
    if term.len() + distance_max < letters.len() || term.len() > 4 * (letters.len() + distance_max) {
        return false;
    }
    // The distances from each prefix of `letters` to the part of the term that has been read.
    let mut distances: smallvec::SmallVec<usize, 32> = (0..=letters.len()).collect();
    for letter in String::from_utf8_lossy(term).chars() {
        let mut diagonal = distances[0];
        distances[0] += 1;
        for (position, wanted) in letters.iter().enumerate() {
            let replaced = diagonal + usize::from(*wanted != letter);
            diagonal = distances[position + 1];
            distances[position + 1] = replaced.min(diagonal + 1).min(distances[position] + 1);
        }
        if distances.iter().all(|distance| *distance > distance_max) {
            return false;
        }
    }
    distances[letters.len()] <= distance_max
}
