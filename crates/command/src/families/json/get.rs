//! Reading values as JSON text. Hot path.

use std::collections::BTreeSet;

use kvorum_keyspace::types::json::{Node, quote};
use kvorum_protocol::Reply;
use smallvec::SmallVec;

use super::path::{LEGACY_ROOT, Path};
use super::render::{Format, Spacing, is_resp3, reply_optional, reply_text};
use super::select::Found;
use super::work::{VISIT_BYTES, Work, document, read};
use crate::errors::{JsonError, WireError};
use crate::parse::{Argv, Keyword};
use crate::spec::{Db, commands};

commands! { [Json]
    "json.get"  -2 [Readonly] key(1, Read) long_read(json_get);
    "json.mget" -3 [Readonly] keys(1, -2, 1, Read) long_read(json_mget) split(Array);
}

fn json_get(mut args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let mut spacing = Spacing::default();
    let mut format = Format::String;
    let mut words = SmallVec::<&[u8], 2>::new();
    while let Some(word) = args.next() {
        match Keyword::new(word).as_bytes() {
            b"indent" => spacing.indent = args.word()?,
            b"newline" => spacing.newline = args.word()?,
            b"space" => spacing.space = args.word()?,
            // Old clients send this, and Redis ignores it too.
            b"noescape" => (),
            b"format" if !is_resp3(reply) && words.is_empty() => return Err(JsonError::FormatInResp2.into()),
            b"format" => format = Format::parse(args.word()?)?,
            _ => words.push(word),
        }
    }
    if format == Format::Strings {
        return Err(JsonError::ReplyFormat.into());
    }
    if words.is_empty() {
        words.push(LEGACY_ROOT);
    }
    let Some(document) = document(db, key)? else {
        reply.null();
        return Ok(());
    };
    read(db, reply, |work, reply| {
        work.spend(words.iter().map(|word| VISIT_BYTES * word.len().min(super::PATH_BYTES_MAX)).sum())?;
        let text = match words[..] {
            _ if format != Format::String && is_resp3(reply) => {
                return expand(&words, document.root(), format, work, reply);
            }
            [word] => matched_text(&Path::parse(word)?, document.root(), work)?.ok_or(JsonError::NoPath)?,
            _ => text_by_path(&words, document.root(), work)?,
        };
        spacing.apply(text, work).map(|text| reply_text(text, reply))
    })
}

fn json_mget(args: Argv<'_>, db: &mut Db<'_>, reply: &mut Reply) -> Result<(), WireError> {
    let key_count = args.len() - 1;
    let path = Path::parse(args.clone().last().unwrap_or_default())?;
    let documents: Vec<_> = args.take(key_count).map(|key| document(db, key).unwrap_or(None)).collect();
    read(db, reply, |work, reply| {
        reply.array(key_count);
        documents.iter().try_for_each(|document| {
            let text = document.as_ref().map_or(Ok(None), |document| matched_text(&path, document.root(), work));
            text.map(|text| reply_optional(text, reply, reply_text))
        })
    })
}

/// An array of all matches, or for a legacy path the first match.
fn matched_text(path: &Path, root: Node<'_>, work: &mut Work) -> Result<Option<Vec<u8>>, JsonError> {
    let mut found = Found::new(&path.steps, root, work)?;
    let Some(first) = found.first() else { return Ok((!path.is_legacy).then(|| b"[]".to_vec())) };
    if path.is_legacy {
        found.keep_first();
    }
    let measure = |work: &mut Work, bytes_max: usize| {
        let mut sum = 1;
        found.for_each(work, &mut |node, _| {
            sum += 1 + bytes_max.checked_sub(sum).and_then(|left| node.text_len(left)).ok_or(JsonError::TooMuchWork)?;
            Ok(())
        })?;
        Ok(sum)
    };
    let mut text = Work::buffer(work.admit_text(measure)?.max(first.scanned_bytes() + 2))?;
    found.for_each(work, &mut |node, work| {
        if !path.is_legacy {
            text.push(if text.is_empty() { b'[' } else { b',' });
        }
        node.write(&mut |piece| work.append(piece, &mut text))
    })?;
    text.extend((!path.is_legacy).then_some(b']'));
    Ok(Some(text))
}

/// An object with a member for each distinct path. The paths count as legacy paths only if all of them are.
fn text_by_path(words: &[&[u8]], root: Node<'_>, work: &mut Work) -> Result<Vec<u8>, JsonError> {
    let is_legacy = words.iter().try_fold(true, |all, word| Path::parse(word).map(|path| all && path.is_legacy))?;
    let mut seen = BTreeSet::new();
    let mut text = Vec::new();
    for word in words.iter().filter(|word| seen.insert(**word)) {
        text.push(if text.is_empty() { b'{' } else { b',' });
        text.extend(quote(&String::from_utf8_lossy(word)));
        text.push(b':');
        text.extend(matched_text(&Path { is_legacy, ..Path::parse(word)? }, root, work)?.ok_or(JsonError::NoPath)?);
    }
    text.push(b'}');
    Ok(text)
}

/// Answers with an array of matches for each path.
fn expand(
    words: &[&[u8]],
    root: Node<'_>,
    format: Format,
    work: &mut Work,
    reply: &mut Reply,
) -> Result<(), JsonError> {
    reply.array(words.len());
    for word in words {
        let path = Path::parse(word)?;
        let found = Found::new(&path.steps, root, work)?;
        reply.array(found.count);
        found.for_each(work, &mut |node, work| {
            let bytes = work.measure(node)?;
            work.admit_text(|_, _| Ok(bytes)).map(|_| format.reply(node, reply))
        })?;
    }
    Ok(())
}
