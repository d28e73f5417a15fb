//! The outcome of one attempt to have a leader run a request.

#[derive(Debug)]
pub enum Attempt<T> {
    /// The leader has answered, perhaps with an error.
    Done(T),
    /// The request certainly has not happened, and may be tried again.
    NotDone,
    /// § A write may or may not have happened. It is never tried again, and its connection is closed without a reply.
    Unknown,
}
