//! What a connection knows of its own early fills, which were acknowledged before their commit.
//!
//! An acknowledgement does not say whether it was early. So while `early-fills` is on, every command that could be a
//! fill counts as one.

/// What WAIT may say about the connection's fills.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Standing {
    #[default]
    Committed,
    /// `Routes::leader_change_count` was this when the oldest of them was sent.
    Unconfirmed(u64),
    /// WAIT has found that a leader has changed. § WAIT goes on answering 0 until the connection writes again, because
    /// a client that repeats WAIT asks about the same writes.
    MayBeLost,
}

#[derive(Debug, Default)]
pub(crate) struct OwnFills {
    /// `Routes::leader_change_count` when the current pipeline began.
    pub leader_change_count: u64,
    /// § The connection's next message has to wait for the commit of its fills.
    pub delay_messages: bool,
    standing: Standing,
}

impl OwnFills {
    pub fn note_write(&mut self) {
        if self.standing == Standing::MayBeLost {
            self.standing = Standing::Committed;
        }
    }

    pub fn note_fill(&mut self) {
        self.delay_messages = true;
        if !matches!(self.standing, Standing::Unconfirmed(_)) {
            self.standing = Standing::Unconfirmed(self.leader_change_count);
        }
    }

    /// § A leader's successor cannot tell whether a fill was lost, so any change of a leader counts as a loss.
    pub fn may_be_lost(&mut self, leader_change_count: u64) -> bool {
        if matches!(self.standing, Standing::Unconfirmed(before) if before != leader_change_count) {
            self.standing = Standing::MayBeLost;
        }
        self.standing == Standing::MayBeLost
    }

    /// The leaders that acknowledged the fills have committed them.
    pub fn confirm(&mut self) {
        self.standing = Standing::Committed;
        self.delay_messages = false;
    }
}
