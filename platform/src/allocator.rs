//! An allocator that erases memory before it frees it.
//!
//! Secrets pass through the buffers of libraries that do not erase them. For example, a lent root
//! key arrives in a header of HTTP/2.

use std::alloc::{GlobalAlloc, Layout, System};
use std::hint::black_box;

/// The system's allocator, but freed memory contains only zeros. The path of a packet allocates
/// nothing, so it does not pay for that.
#[derive(Debug)]
pub struct Erasing;

// The default of `realloc` copies and calls `dealloc`. That of the system would leave a copy behind.
#[expect(unsafe_code, reason = "an allocator has no safe interface")]
// SAFETY: all memory comes from `System`, and returns to it with the same layout.
unsafe impl GlobalAlloc for Erasing {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller meets the same requirements.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller meets the same requirements.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller owns this block of `layout.size()` bytes, and no longer uses it.
        unsafe {
            block.write_bytes(0, layout.size());
            // The compiler would drop a write to memory that it sees freed.
            System.dealloc(black_box(block), layout);
        }
    }
}
