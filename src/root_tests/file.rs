//! Tests a plain resolv.conf with the real C library, which uses the next server if ours rejects a
//! query or does not run.

use std::fs;

use crate::store::StateDirectory;
use platform::resolver::{Resolver, ResolverKind, System, restore};

use super::machine::{OURS, OURS_ON_LOOPBACK, THEIRS, alone, look_up, plan, put_resolv_conf};
use super::server::{OUR_ANSWER, Server, THEIR_ANSWER};

#[test]
#[ignore = "needs root"]
fn libc_falls_back_when_our_server_refuses_or_is_down() {
    alone(&[], |_| async {
        let found = format!("nameserver {THEIRS}\noptions timeout:30\n");
        put_resolv_conf(&found);
        let theirs = Server::theirs(THEIRS);
        let ours = Server::ours(OURS_ON_LOOPBACK);
        let host = System::default();
        let mut resolver = Resolver::detect(host.clone()).await;
        assert_eq!(*resolver.kind(), ResolverKind::File);
        let state = StateDirectory::open("/run/state".as_ref()).unwrap();
        resolver
            .apply(&plan(7, &[OURS, OURS_ON_LOOPBACK]), &state)
            .await
            .unwrap();

        assert_eq!(look_up("a.home.internal").as_deref(), Some(OUR_ANSWER));
        assert_eq!(
            theirs.asked(),
            [""; 0],
            "mesh names must not reach other servers"
        );
        assert_eq!(look_up("www.example.org").as_deref(), Some(THEIR_ANSWER));
        assert!(
            ours.asked().contains(&"www.example.org".to_owned()),
            "our server must be queried first"
        );

        // After a kill -9, no process listens, and the kernel reports this immediately.
        drop(ours);
        assert_eq!(look_up("mail.example.org").as_deref(), Some(THEIR_ANSWER));
        assert!(restore(&host, &state).await.unwrap());
        assert_eq!(fs::read_to_string("/etc/resolv.conf").unwrap(), found);
        assert!(!restore(&host, &state).await.unwrap());
    });
}

#[test]
#[ignore = "needs root"]
fn a_file_that_is_mounted_is_written_in_place() {
    alone(&[], |_| async {
        put_resolv_conf(&format!("nameserver {THEIRS}\n"));
        rustix::mount::mount_bind("/etc/resolv.conf", "/etc/resolv.conf").unwrap();
        let state = StateDirectory::open("/run/state".as_ref()).unwrap();
        let mut resolver = Resolver::detect(System::default()).await;
        resolver.apply(&plan(7, &[OURS]), &state).await.unwrap();
        assert!(resolver.is_in_effect());
        // Simulate a kill during a write.
        let text = fs::read_to_string("/etc/resolv.conf").unwrap();
        fs::write("/etc/resolv.conf", &text[..text.len() / 2]).unwrap();
        assert!(restore(&System::default(), &state).await.unwrap());
        assert_eq!(
            fs::read_to_string("/etc/resolv.conf").unwrap(),
            format!("nameserver {THEIRS}\n")
        );
    });
}
