//! What `evict-only` shows to an operator, and how it goes with standbys, imports and links.
