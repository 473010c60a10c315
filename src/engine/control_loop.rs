//! The control loop.

use crate::driver::{Driver, Event, Shutdown};

/// A program's own part of the control loop. It runs on the loop's task, so it needs no lock, and
/// must not block.
pub trait Extension {
    /// Something that the extension has waited for, such as a command or a signal.
    type Input;

    /// Waits for the next input. It must be cancel-safe.
    fn wait(&mut self) -> impl Future<Output = Self::Input>;

    /// Handles an input. The loop carries out its effects afterwards, unless it has called
    /// [`Driver::stop`].
    fn handle(&mut self, input: Self::Input, driver: &mut Driver) -> impl Future<Output = ()>;

    /// Whether an input is only a timer for routine work. After any other, a node without a network
    /// stays awake for a while.
    fn is_routine(_input: &Self::Input) -> bool {
        false
    }

    /// Handles an event of the node.
    fn handle_event(&mut self, event: Event, driver: &mut Driver);

    /// Adapts the extension to the node's state. The loop calls it after the events of each input,
    /// so it must be cheap. Returns true if it has changed the node, and must be called again after
    /// the effects of that.
    fn review(&mut self, _driver: &mut Driver) -> bool {
        false
    }
}

/// Runs a node until it fails, gets new keys, or the extension calls [`Driver::stop`]. Pass the
/// result to [`Driver::close`].
pub async fn run<E: Extension>(driver: &mut Driver, extension: &mut E) -> Shutdown {
    loop {
        apply_changes(driver, extension).await;
        if let Some(shutdown) = driver.ending() {
            return shutdown;
        }

        tokio::select! {
            input = driver.wait() => driver.handle(input).await,
            input = extension.wait() => {
                if !E::is_routine(&input) {
                    driver.begin_command();
                }
                extension.handle(input, driver).await;
            }
        }
    }
}

/// Carries out everything that the last input has caused, including changes of the machine.
async fn apply_changes(driver: &mut Driver, extension: &mut impl Extension) {
    if driver.is_stopped() {
        return;
    }

    // The extension reacts first, so that the machine is usually changed only once.
    settle(driver, extension);
    while !driver.is_stopped() {
        driver.apply_changes().await;
        if !settle(driver, extension) {
            break;
        }
    }
}

/// Passes the node's events to the extension, until it causes no further ones. Returns whether it
/// has changed the node.
///
/// The loop does this by itself. A command calls it only if its reply depends on its own effects.
pub fn settle(driver: &mut Driver, extension: &mut impl Extension) -> bool {
    let mut has_changed = false;
    loop {
        driver.drain_outputs();
        while let Some(event) = driver.poll_event() {
            extension.handle_event(event, driver);
        }

        if driver.ending().is_some() || !extension.review(driver) {
            return has_changed;
        }
        has_changed = true;
    }
}
