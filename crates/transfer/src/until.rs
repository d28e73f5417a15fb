//! The values of `kvorum backup --until`: a time in any form that has only one meaning, or an entry of a group's log.

use std::path::Path;

use chrono::DateTime;
use kvorum_group::offline::RecoveryEnd;
use kvorum_runtime::clock::Timestamp;
use kvorum_topology::GroupId;

const FORMS: &str = "give a date, a time and a time zone, such as 2026-01-31T12:00:00Z or '2026-01-31 13:00 +01:00', \
                     or Unix seconds, or entry:GROUP:INDEX";
/// Tried after UTC and GMT have been replaced with an offset. A space also matches no space, and `%#z` matches Z.
const LAYOUTS: [&str; 8] = [
    "%Y-%m-%dT%H:%M:%S%.f %#z",
    "%Y-%m-%d %H:%M:%S%.f %#z",
    "%Y-%m-%dT%H:%M %#z",
    "%Y-%m-%d %H:%M %#z",
    // The names of `backup --keep`.
    "%Y%m%dT%H%M%S%.f%#z",
    // The output of `date`, in three locales.
    "%a %b %e %H:%M:%S %#z %Y",
    "%a %b %e %I:%M:%S %p %#z %Y",
    "%a %e %b %H:%M:%S %#z %Y",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Until {
    Time(Timestamp),
    /// The group's data before the entry with this index.
    Entry(GroupId, u64),
}

impl Until {
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        if let Some((group, index)) = text.strip_prefix("entry:").and_then(|entry| entry.split_once(':')) {
            let group = group.parse().ok().map(GroupId).filter(|group| *group != GroupId::META);
            return Ok(Self::Entry(group.ok_or(FORMS)?, index.parse().map_err(|_| FORMS)?));
        }
        let time = unix_time(text).or_else(|| calendar_time(text)).ok_or(FORMS)?;
        let now = Timestamp::wall_now();
        if time > now {
            return Err(format!("that is in the future; it is {} now", now.to_rfc3339()));
        }
        Ok(Self::Time(time))
    }

    /// Each group ends at the earliest of the limits that apply to it.
    pub fn earliest(limits: &[Self]) -> RecoveryEnd {
        let mut end = RecoveryEnd::default();
        for limit in limits {
            match *limit {
                Self::Time(time) => end.time = Some(end.time.map_or(time, |other| other.min(time))),
                Self::Entry(group, index) => {
                    end.entries.entry(group).and_modify(|other| *other = index.min(*other)).or_insert(index);
                }
            }
        }
        end
    }
}

/// Ten digits are seconds and thirteen are milliseconds. Other numbers, such as 20260131, are more likely dates.
fn unix_time(text: &str) -> Option<Timestamp> {
    let text = text.strip_prefix('@').unwrap_or(text);
    let digits = match text.split_once('.').unwrap_or((text, "")) {
        (seconds, fraction) if seconds.len() == 10 => format!("{seconds}{fraction:0<3}"),
        (milliseconds, "") if milliseconds.len() == 13 => milliseconds.to_owned(),
        (_, _) => return None,
    };
    digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits[..13].parse().ok().map(Timestamp))?
}

/// § A time without a zone is refused, and so is a zone's abbreviation such as CST, which has several meanings.
fn calendar_time(text: &str) -> Option<Timestamp> {
    let of_backup = || Path::new(text).file_name()?.to_str()?.strip_prefix("kvorum-")?.strip_suffix(".rdb");
    let text = of_backup().unwrap_or(text).to_ascii_uppercase().replace("UTC", "+0000").replace("GMT", "+0000");
    // Go prints both an offset and a name.
    let text = text.replace("+0000 +0000", "+0000");
    let in_layout = LAYOUTS.iter().find_map(|layout| DateTime::parse_from_str(&text, layout).ok());
    let in_mail_form = || DateTime::parse_from_rfc2822(&text).ok().filter(|_| text.ends_with(char::is_numeric));
    Some(Timestamp(in_layout.or_else(in_mail_form)?.timestamp_millis()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON_MS: i64 = 1_769_860_800_000;

    #[test]
    fn every_form_with_one_meaning_is_read() {
        for (text, later_ms) in [
            ("2026-01-31T12:00:00Z", 0),
            ("2026-01-31t13:00:00.250+01:00", 250),
            ("2026-01-31 12:00:00Z", 0),
            ("2026-01-31 12:00:00 UTC", 0),
            ("2026-01-31T12:00:01 utc", 1000),
            ("2026-01-31T12:00:00+0000", 0),
            ("2026-01-31 07:00:00.123456789 -0500", 123),
            ("2026-01-31 12:00:00.5 +0000 UTC", 500),
            ("2026-01-31 14:00:00+02", 0),
            ("2026-01-31 13:01 +01:00", 60_000),
            ("2026-01-31T12:00Z", 0),
            ("Sat Jan 31 12:00:00 UTC 2026", 0),
            ("Sat Jan 31 01:00:00 PM UTC 2026", 3_600_000),
            ("Sat 31 Jan 12:00:00 GMT 2026", 0),
            ("Sat, 31 Jan 2026 12:00:00 GMT", 0),
            ("Sat, 31 Jan 2026 13:00:00 +0100", 0),
            ("1769860800", 0),
            ("@1769860800.25", 250),
            ("1769860800.123456", 123),
            ("1769860800007", 7),
            ("20260131T120000Z", 0),
            ("/backups/kvorum-20260131T120000Z.rdb", 0),
        ] {
            assert_eq!(Until::parse(text), Ok(Until::Time(Timestamp(NOON_MS + later_ms))), "{text}");
        }
        assert_eq!(Until::parse("entry:3:57"), Ok(Until::Entry(GroupId(3), 57)));
    }

    #[test]
    fn a_form_with_several_meanings_is_refused() {
        for text in [
            "",
            "2026-01-31",
            "2026-01-31 12:00:00",
            "2026-01-31 12:00:00 CST",
            "2026-01-31 12:00:00 UTC+1",
            "Sat, 31 Jan 2026 12:00:00 CST",
            "20260131",
            "20260131120000",
            "1769860800.é",
            "entry:0:5",
            "entry:1",
        ] {
            assert_eq!(Until::parse(text), Err(FORMS.to_owned()), "{text}");
        }
    }

    #[test]
    fn the_earliest_limit_counts() {
        let time = |ms| Until::Time(Timestamp(ms));
        let entry = |group, index| Until::Entry(GroupId(group), index);
        let end = Until::earliest(&[time(5), entry(1, 8), time(6), entry(2, 3), entry(1, 9)]);
        assert_eq!((end.time, end.entries), (Some(Timestamp(5)), [(GroupId(1), 8), (GroupId(2), 3)].into()));
    }
}
