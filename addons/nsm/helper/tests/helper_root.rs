//! The check of a namespace's owner, which needs root. addons/nsm/netns-tests/tests/netns/helper.rs
//! covers whole requests.

use std::fs::File;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use nsm_helper::{inside, require_owner};
use rustix::thread::{CapabilitiesSecureBits, gettid, set_capabilities_secure_bits};

const NOBODY: u32 = 65534;

#[tokio::test]
async fn a_user_cannot_signal_the_thread_that_checks_its_rights() -> anyhow::Result<()> {
    let mut shell = Command::new("sh");
    shell
        .args(["-c", "read thread; kill -0 $thread"])
        .uid(NOBODY)
        .stdin(Stdio::piped())
        .stderr(Stdio::piped());
    let attacker = shell.spawn()?;
    let output = inside(&File::open("/proc/self/ns/net")?, || {
        assert!(require_owner(NOBODY).is_err());
        writeln!(
            attacker.stdin.as_ref().unwrap(),
            "{}",
            gettid().as_raw_nonzero()
        )?;
        Ok(attacker.wait_with_output()?)
    })?;
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("not permitted"),
        "{output:?}"
    );
    Ok(())
}

#[tokio::test]
async fn capabilities_that_survive_the_change_of_user_make_nobody_an_owner() -> anyhow::Result<()> {
    inside(&File::open("/proc/self/ns/net")?, || {
        set_capabilities_secure_bits(CapabilitiesSecureBits::NO_SETUID_FIXUP)?;
        assert!(
            require_owner(NOBODY).is_err_and(|error| error.to_string().contains("does not own"))
        );
        Ok(())
    })
}
