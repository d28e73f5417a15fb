//! Log lines to standard error or a file, as text or JSON, with a level that CONFIG SET loglevel changes.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::writer::{BoxMakeWriter, EitherWriter, MakeWriter};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, fmt, reload};

use crate::{Config, LogFormat, LogLevel};

/// A longer line of text is cut. The longest message of a script fits, with all its bytes escaped.
const LINE_BYTES_MAX: usize = 32 << 10;

/// Writes each event as one line of text, whatever names and paths it quotes. JSON has its own escapes.
struct SingleLines<W>(W);

/// Changes the level while the node runs.
#[derive(Clone)]
pub struct LogControl {
    filter: reload::Handle<Targets, Registry>,
}

/// Sets up the process's logging; a second call (several nodes in one test process) leaves the first in place.
pub fn init_logging(level: LogLevel, format: LogFormat) -> LogControl {
    init_with_writer(level, format, BoxMakeWriter::new(io::stderr))
}

/// Like [`init_logging`], to the node's `logfile` if it has one. The file is opened for each line, so that log rotation
/// needs no signal. A line goes to standard error if that fails.
pub fn init_node_logging(config: &Config) -> Result<LogControl, String> {
    let Some(path) = config.logfile.clone() else { return Ok(init_logging(config.log_level, config.log_format)) };
    open_log_file(&path).map_err(|error| format!("cannot open the logfile {}: {error}", path.display()))?;
    let open = move || open_log_file(&path).map_or_else(|_| EitherWriter::B(io::stderr()), EitherWriter::A);
    Ok(init_with_writer(config.log_level, config.log_format, BoxMakeWriter::new(open)))
}

pub fn open_log_file(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).open(path)
}

fn init_with_writer(level: LogLevel, format: LogFormat, writer: BoxMakeWriter) -> LogControl {
    let (filter, handle) = reload::Layer::new(filter_of(level));
    let lines = match format {
        LogFormat::Text => fmt::layer().with_ansi(false).with_writer(SingleLines(writer)).boxed(),
        LogFormat::Json => fmt::layer().json().with_writer(writer).boxed(),
    };
    // The only error is that a subscriber is already set.
    let _ = tracing_subscriber::registry().with(filter).with(lines).try_init();
    LogControl { filter: handle }
}

/// openraft's messages are shown only from the debug level on, because it logs its internals and warns at every
/// heartbeat that a stopped node misses. This crate logs what an operator needs: lost peers, changes of leader and the
/// end of a replica.
fn filter_of(level: LogLevel) -> Targets {
    let (own, library) = match level {
        LogLevel::Error => (LevelFilter::ERROR, LevelFilter::OFF),
        LogLevel::Warn => (LevelFilter::WARN, LevelFilter::OFF),
        LogLevel::Info => (LevelFilter::INFO, LevelFilter::OFF),
        LogLevel::Debug => (LevelFilter::DEBUG, LevelFilter::INFO),
    };
    Targets::new().with_default(own).with_target("openraft", library)
}

impl LogControl {
    /// Without effect where `init_logging` found another subscriber in place.
    pub fn set_level(&self, level: LogLevel) {
        let _ = self.filter.reload(filter_of(level));
    }
}

impl<'a, M: MakeWriter<'a>> MakeWriter<'a> for SingleLines<M> {
    type Writer = SingleLines<M::Writer>;

    fn make_writer(&'a self) -> Self::Writer {
        SingleLines(self.0.make_writer())
    }
}

impl<W: Write> Write for SingleLines<W> {
    /// The formatter passes a whole event in one call.
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let mut line = String::new();
        for letter in String::from_utf8_lossy(event.trim_ascii_end()).chars() {
            if line.len() >= LINE_BYTES_MAX {
                line.push_str("...");
                break;
            } else if letter.is_control() || matches!(letter, '\u{2028}' | '\u{2029}') {
                line.extend(letter.escape_default());
            } else {
                line.push(letter);
            }
        }
        line.push('\n');
        self.0.write_all(line.as_bytes()).map(|()| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_event_is_cut_and_still_ends_its_line() {
        let mut lines = SingleLines(Vec::new());
        lines.write_all(&vec![b'x'; 2 * LINE_BYTES_MAX]).unwrap();
        assert_eq!(lines.0[LINE_BYTES_MAX..], *b"...\n");
    }
}
