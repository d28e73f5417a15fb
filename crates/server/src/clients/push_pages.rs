//! The memory of waiting pushes, which the mailboxes of a node share. Hot path.
//!
//! § A push for many clients is in memory once. Apply cannot wait for subscribers, and one entry's events for a
//! thousand of them would otherwise take hundreds of megabytes. Small pushes are appended to a common *page*, so
//! clients that get the same pushes each hold one [`Part`] for all of them. A large push is a page of its own.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use kvorum_protocol::{Protocol, Reply};
use parking_lot::{Mutex, RwLock};

/// The size of a common page. A client that is behind keeps whole pages alive, and smaller pages make more parts.
pub(super) const PAGE_BYTES: usize = 16 << 10;

#[derive(Debug, Default)]
pub struct PushPages {
    /// The memory of all pages, and of the mailboxes' lists of parts.
    bytes: AtomicUsize,
    /// The mailboxes that are not empty.
    pub(super) waiting_count: AtomicUsize,
    /// The page that takes the next small push, in RESP2 and in RESP3. It is freed once all its readers have taken it.
    open: [Mutex<Weak<Page>>; 2],
}

/// One or more whole pushes.
#[derive(Debug, Clone)]
pub(super) struct Part {
    page: Arc<Page>,
    start: usize,
    end: usize,
}

#[derive(Debug)]
struct Page {
    content: Content,
    pages: Arc<PushPages>,
}

#[derive(Debug)]
enum Content {
    Common(RwLock<Vec<u8>>),
    Whole(Bytes),
}

impl PushPages {
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    pub(super) fn add_bytes(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Relaxed);
    }

    pub(super) fn subtract_bytes(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Relaxed);
    }

    /// Makes a page of `pushes`.
    pub(super) fn keep(self: &Arc<Self>, pushes: Bytes) -> Part {
        Part { start: 0, end: pushes.len(), page: self.new_page(Content::Whole(pushes)) }
    }

    /// Copies a push of at most [`PAGE_BYTES`] into the common page.
    pub(super) fn append(self: &Arc<Self>, push: &[u8], protocol: Protocol) -> Part {
        let mut open = self.open[usize::from(protocol == Protocol::Resp3)].lock();
        if let Some(part) = open.upgrade().and_then(|page| page.append(push)) {
            return part;
        }
        let page = self.new_page(Content::Common(RwLock::new(Vec::with_capacity(PAGE_BYTES))));
        *open = Arc::downgrade(&page);
        page.append(push).expect("the push fits into an empty page")
    }

    fn new_page(self: &Arc<Self>, content: Content) -> Arc<Page> {
        let page = Page { content, pages: self.clone() };
        self.add_bytes(page.bytes());
        Arc::new(page)
    }
}

impl Part {
    pub fn len(&self) -> usize {
        self.end - self.start
    }

    /// Makes `next` a part of this one if it follows directly. Returns whether it does.
    #[inline]
    pub fn extend(&mut self, next: &Self) -> bool {
        let follows = self.end == next.start && Arc::ptr_eq(&self.page, &next.page);
        if follows {
            self.end = next.end;
        }
        follows
    }

    /// The memory that this part keeps alive beyond that of its neighbour in a mailbox.
    pub fn page_bytes_beside(&self, neighbour: Option<&Self>) -> usize {
        if neighbour.is_some_and(|other| Arc::ptr_eq(&self.page, &other.page)) { 0 } else { self.page.bytes() }
    }

    /// The part's bytes, if they can be sent without a copy.
    pub fn whole(&self) -> Option<Bytes> {
        match &self.page.content {
            Content::Common(_) => None,
            Content::Whole(bytes) => Some(bytes.clone()),
        }
    }

    pub fn append_to(&self, reply: &mut Reply) {
        match &self.page.content {
            Content::Common(bytes) => reply.append_raw(&bytes.read()[self.start..self.end]),
            Content::Whole(bytes) => reply.append_raw(bytes),
        }
    }
}

impl Page {
    /// `None` if the push does not fit.
    fn append(self: Arc<Self>, push: &[u8]) -> Option<Part> {
        let Content::Common(bytes) = &self.content else { return None };
        let mut bytes = bytes.write();
        let start = bytes.len();
        let end = start + push.len();
        if end > PAGE_BYTES {
            return None;
        }
        bytes.extend_from_slice(push);
        drop(bytes);
        Some(Part { page: self, start, end })
    }

    fn bytes(&self) -> usize {
        match &self.content {
            Content::Common(_) => PAGE_BYTES,
            Content::Whole(bytes) => bytes.len(),
        }
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        self.pages.subtract_bytes(self.bytes());
    }
}
