//! Progress bars of the operator commands, in one style.
//!
//! They are drawn on standard error, and only on a terminal. A bar disappears when it is dropped, so that the command's
//! result or error starts on a clean line.

use std::io::{IsTerminal, Write};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

const REDRAW_INTERVAL: Duration = Duration::from_millis(200);

/// A bar that is full at position `total`, or a spinner if the total is unknown. The position may count anything; put
/// figures and their units into the bar's message.
pub fn bar(total: Option<u64>) -> ProgressBar {
    let (bar, template) = match total {
        Some(total) => (ProgressBar::new(total), "[{bar:24.cyan}] {percent:>3}% {eta} left  {msg}"),
        None => (ProgressBar::no_length(), "{spinner:.cyan} {elapsed}  {msg}"),
    };
    let style = ProgressStyle::with_template(template).expect("the templates are valid").progress_chars("=> ");
    let bar = bar.with_style(style).with_finish(ProgressFinish::AndClear);
    bar.enable_steady_tick(REDRAW_INTERVAL);
    bar
}

/// Sets the bar's message, and returns whether it has changed. If the output goes to a file or a pipe, each new message
/// is also printed as a line.
pub fn report(bar: &ProgressBar, message: &str) -> bool {
    if bar.message() == message {
        return false;
    }
    bar.set_message(message.to_owned());
    if bar.is_hidden() || !std::io::stdout().is_terminal() {
        bar.suspend(|| say(message));
    }
    true
}

/// Prints a line at once. A closed pipe is no reason to stop the command.
pub fn say(line: &str) {
    let _ = writeln!(std::io::stdout().lock(), "{line}");
}

/// Asks the operator. Without a terminal the answer is no.
pub fn is_confirmed(question: &str) -> bool {
    if !std::io::stdin().is_terminal() {
        return false;
    }
    eprint!("{question} [y/N] ");
    let answer = std::io::stdin().lines().next().and_then(Result::ok).unwrap_or_default();
    matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}
