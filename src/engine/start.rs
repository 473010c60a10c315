//! The steps of a start, with either kind of device.

use platform::system_host;

use crate::driver::{self, Driver, Interface, Progress, StartParams};
use crate::error::CallError;
use crate::stack;

/// How the programs of a machine reach the mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Through a TUN device. The node needs privileges, and changes the machine's routes and
    /// resolver.
    Tun,
    /// Only through the node's own TCP/IP stack. The node changes nothing on the machine.
    Userspace,
}

/// The first step of a start: the state directory is locked, and the sockets and the device exist.
pub struct Opened(driver::Opened);

/// The second step: the machine is a member of a network.
pub struct Member(driver::Member);

impl Opened {
    /// Tries everything that can fail on this machine. Creates no network, and uses no invite.
    ///
    /// # Errors
    /// Every reason why a node cannot run here.
    pub async fn open(params: StartParams, mode: Mode) -> Result<Self, CallError> {
        let opened = match mode {
            Mode::Tun => driver::Opened::open(params, system_host(), Interface::tun).await?,
            Mode::Userspace => open_in_userspace(params).await?.0,
        };
        Ok(Self(opened))
    }

    /// Creates or joins a network, unless the machine is a member already. Joining takes up to two
    /// minutes.
    ///
    /// # Errors
    /// If the invite's admin refuses or does not answer, or the membership cannot be saved.
    pub async fn become_member(
        self,
        on_progress: impl FnMut(&Progress),
    ) -> Result<Member, CallError> {
        Ok(Member(self.0.become_member(on_progress).await?))
    }
}

impl Member {
    /// Whether this start has created the network.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.0.is_new
    }

    /// Configures the machine, and starts to move packets. Pass the result to [`run`](super::run).
    ///
    /// # Errors
    /// If the interface cannot be configured, or a thread or a file descriptor cannot be created.
    pub async fn start(self) -> Result<Driver, CallError> {
        Ok(Driver::start(self.0).await?)
    }
}

/// The first step of a start without a TUN device. Also returns the stack through which the program
/// reaches the mesh.
pub(crate) async fn open_in_userspace(
    params: StartParams,
) -> anyhow::Result<(driver::Opened, stack::Stack)> {
    let (device, stack) = stack::open()?;
    let interface = Interface::userspace(device, stack.clone());
    let opened = driver::Opened::open(params, stack.host(), |_, _| Ok(interface)).await?;
    Ok((opened, stack))
}

/// Whether this process can create a TUN device. It creates one for a moment.
#[must_use]
pub fn can_create_tun(settings: &config::Settings) -> bool {
    let name = format!("t{}", std::process::id()).parse();
    name.is_ok_and(|name| Interface::tun(settings, &name).is_ok())
}
