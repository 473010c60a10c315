//! The life of one replica on its machine.

/// How far a replica is visible to clients.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Exposure {
    /// It has no processes, and no names.
    #[default]
    Hidden,
    /// It has started, but is not ready.
    Started,
    /// It is ready.
    Ready,
    /// It has no names, but still serves the clients that have resolved them.
    Draining,
}
