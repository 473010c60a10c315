//! The platform on Windows, beside `portable/`.
