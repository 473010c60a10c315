//! A grant keeps an account's own restrictions.

use super::*;

/// Accounts for which sshd runs one program, and `borg` and `gitea`, whose keys have a command.
const ACCOUNTS: &str = r#"useradd -m -s /usr/bin/git-shell git; echo /usr/bin/git-shell >> /etc/shells
    useradd -m -s /usr/sbin/nologin closed; useradd -m menu; useradd -m borg; useradd -rm gitea
    runuser -u git -- git init --quiet --bare /home/git/app
    printf 'Match User menu\nForceCommand echo agent=$SSH_AUTH_SOCK\n' >> /etc/ssh/sshd_config
    printf 'Match User borg\nAuthorizedKeysFile /etc/ssh/%%u.keys\n' >> /etc/ssh/sshd_config
    mkdir -p /home/gitea/.ssh /root/.ssh
    for file in /home/gitea/.ssh/authorized_keys /etc/ssh/borg.keys /root/.ssh/authorized_keys; do
        echo "restrict,command=\"echo forced\" $(cat /home/ada/.ssh/id_ed25519.pub)" > $file
    done"#;

#[test]
fn an_account_without_a_shell_gives_no_tunnel_and_forced_commands_stay() {
    let office = Office::new();
    office.nas.shell(ACCOUNTS);
    office.nas.shell("hopmesh ssh enable");
    office.set_policy(&[OPEN, "[[allow]]\nfrom = 'user:ana'\nto = 'ssh:*'\n"]);
    office.await_login("ana");
    office.await_login("root");

    // The server's own sshd greets the tunnel.
    let tunnel = |account| office.run("ada", &format!("ssh -W 127.0.0.1:22 {account}@nas"));
    assert!(tunnel("ana").stdout.starts_with("SSH-2.0"));
    for account in ["git", "closed", "menu"] {
        let done = tunnel(account);
        assert!(done.stderr.contains("prohibited"), "{account}: {done:?}");

        let listen =
            format!("ssh -o ExitOnForwardFailure=yes -R /tmp/socket:nas:22 {account}@nas id");
        let done = office.run("ada", &listen);
        assert!(
            done.stderr.contains("forwarding failed"),
            "{account}: {done:?}"
        );
    }

    let agent = |account| {
        let line = format!("ssh-agent ssh -A {account}@nas 'echo agent=$SSH_AUTH_SOCK'");
        office.run("ada", &line).ok()
    };
    assert!(agent("ana").starts_with("agent=/"));
    assert_eq!(agent("menu").trim(), "agent=");
    let _ = office.run("ada", "git clone git@nas:app").ok();

    for account in ["gitea", "borg"] {
        let output = office.run("ada", &format!("ssh {account}@nas id")).ok();
        assert_eq!(output.trim(), "forced", "{account}");
    }
}
