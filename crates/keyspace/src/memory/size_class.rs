//! What an allocation really takes: the allocator rounds each request up to one of its size classes. Hot path.

/// Up to this size, the size classes are 16 bytes apart.
const SMALL_BYTES_MAX: usize = 128;
/// Up to this size an allocation counts as a whole block of its class, because blocks are reused. Of a larger
/// allocation, only the pages that are touched count.
const CLASS_BYTES_MAX: usize = 512 << 10;
const PAGE_BYTES: usize = 4096;
/// The two reference counts in front of an `Arc`'s content.
pub const ARC_BYTES: usize = 2 * size_of::<usize>();

/// The bytes that an allocation of `bytes` takes. Between the small classes and whole pages there are four classes for
/// each doubling, as in mimalloc.
#[inline]
pub fn allocated(bytes: usize) -> usize {
    let step = if bytes <= SMALL_BYTES_MAX {
        16
    } else if bytes <= CLASS_BYTES_MAX {
        bytes.next_power_of_two() / 8
    } else {
        PAGE_BYTES
    };
    (bytes + step - 1) & !(step - 1)
}

#[cfg(test)]
mod tests {
    use super::allocated;

    #[test]
    fn a_request_is_rounded_up_to_its_class() {
        let requests = [0, 1, 80, 81, 128, 129, 256, 257, 1025, 65_536, 65_537, 524_289];
        assert_eq!(requests.map(allocated), [0, 16, 80, 96, 128, 160, 256, 320, 1280, 65_536, 81_920, 528_384]);
    }
}
