//! Keeps the resident memory of an idle daemon small.

use std::ffi::c_void;

use rustix::mm::{Advice, madvise};

/// Unmaps the pages of this program's code. The start and API calls touch most of them, and an idle
/// daemon needs few. The kernel maps those from its page cache on their next use.
#[expect(unsafe_code, reason = "there is no safe interface for the program's own pages")]
pub fn release_code_pages() {
    // The linker defines both symbols (end(3)).
    unsafe extern "C" {
        static __executable_start: c_void;
        static etext: c_void;
    }
    let start = &raw const __executable_start;
    let length = (&raw const etext).addr().saturating_sub(start.addr());
    // SAFETY: the whole pages up to the end of the code are read-only mappings of the program's file without relocations,
    // so they have the same content when they return.
    let _harmless = unsafe {
        madvise(start.cast_mut(), length - length % rustix::param::page_size(), Advice::LinuxDontNeed)
    };
}
