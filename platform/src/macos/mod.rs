//! The platform on macOS, beside `unix/` and `portable/`.
