//! The words for the decisions of the ledger that do not hold.

use crate::phrases::{agree, error, listed, warning};
use crate::{Description, VoidCause};

/// The argument of `hopmesh dismiss` that stands for the entries that were lost on disk.
pub const LEDGER_DAMAGE: &str = "damage";

/// A decision that does not hold, as its problem names it.
#[derive(Clone, Copy)]
pub(crate) struct Decision<'a> {
    /// The sentence of the log, without its subject: "revoked laptop".
    sentence: &'a str,
    signer: &'a str,
    entry: &'a str,
}

impl<'a> Decision<'a> {
    pub(crate) fn new(sentence: &'a str, signer: &'a str, entry: &'a str) -> Self {
        Self {
            sentence,
            signer,
            entry,
        }
    }
}

impl VoidCause {
    /// The cause as a clause after "because".
    fn clause(self) -> &'static str {
        match self {
            Self::SignerNotAdmin => "its signer is no longer an admin",
            Self::MachineIsAdmin => "only the root key decides about an admin",
            Self::RestsOnVoid => "it depends on another decision that is void",
            Self::InviteCancelled => "the invite was cancelled",
            Self::InviteUsedUp => "other machines have used up the invite",
            Self::InviteClosed => "the invite had expired",
        }
    }
}

pub(crate) fn damaged(is_admin: bool) -> Description {
    let remedy = if is_admin {
        format!(
            "Start the other members, which send it what they have. Repeat any removal that \
             `hopmesh log` lacks. Then run `hopmesh dismiss {LEDGER_DAMAGE}`, which also cancels \
             all open invites."
        )
    } else {
        format!(
            "Start all admins, which send it the ledger. `hopmesh dismiss {LEDGER_DAMAGE}` ends \
             the wait, but may let a revoked machine in."
        )
    };
    error(
        "The ledger on this machine was damaged. A revocation may be lost, so the machine denies \
         all traffic.",
    )
    .remedy(remedy)
}

pub(crate) fn admission_void(cause: VoidCause) -> Description {
    let cause = cause.clause();
    error(format!(
        "Other machines refuse this one: its admission is void, because {cause}."
    ))
    .remedy("Ask an admin to run `hopmesh approve MACHINE` with this machine's name.")
}

pub(crate) fn machines_wait(
    machines: &[String],
    cause: VoidCause,
    entry: Option<&str>,
) -> Description {
    let waits = agree(machines, "waits", "wait");
    let admission = agree(machines, "its admission", "each admission");
    let operand = match machines {
        [only] => only,
        _ => "MACHINE",
    };

    let mut remedy = format!(
        "As an admin, run `hopmesh approve {operand}` if you know the machine, or else \
         `hopmesh revoke {operand}`."
    );
    if let Some(entry) = entry {
        remedy += &format!(
            " If you trust the former admin, `hopmesh approve --entry {entry}` also accepts its \
             earlier decisions."
        );
    }

    let machines = listed(machines);
    let cause = cause.clause();
    warning(format!(
        "{machines} {waits} for approval: {admission} is void, because {cause}."
    ))
    .remedy(remedy)
}

pub(crate) fn removal_void(
    decision: Decision<'_>,
    machine: Option<&str>,
    cause: VoidCause,
    is_held: bool,
) -> Description {
    let void = void(decision, cause);
    let effect = if is_held {
        "This machine still enforces it, but others may not."
    } else {
        "This machine does not enforce it."
    };

    let repeat = match machine {
        Some(machine) => format!("run `hopmesh revoke {machine}`"),
        None => "make the change again".to_owned(),
    };
    let entry = decision.entry;
    error(format!("{void} {effect}")).remedy(format!(
        "As an admin, {repeat}, or drop the decision with `hopmesh dismiss {entry}`."
    ))
}

pub(crate) fn decision_void(decision: Decision<'_>, cause: VoidCause) -> Description {
    warning(void(decision, cause)).remedy(repeat_or_dismiss(decision.entry))
}

pub(crate) fn decision_overruled(decision: Decision<'_>) -> Description {
    let Decision {
        sentence,
        signer,
        entry,
    } = decision;
    warning(format!(
        "{signer} {sentence}, but a concurrent decision has overruled that."
    ))
    .remedy(repeat_or_dismiss(entry))
}

fn void(decision: Decision<'_>, cause: VoidCause) -> String {
    let Decision {
        sentence, signer, ..
    } = decision;
    let cause = cause.clause();
    format!("{signer} {sentence}, but that decision is void, because {cause}.")
}

fn repeat_or_dismiss(entry: &str) -> String {
    format!("As an admin, make the change again, or drop it with `hopmesh dismiss {entry}`.")
}

#[cfg(test)]
mod tests {
    use crate::{Problem, VoidCause};

    #[test]
    fn a_void_revocation_names_both_remedies() {
        let problem = Problem::RemovalVoid {
            decision: "revoked stolen".into(),
            signer: "deputy".into(),
            entry: "0a1b2c3d".into(),
            machine: Some("stolen".into()),
            cause: VoidCause::SignerNotAdmin,
            is_held: true,
        };

        let words = problem.to_string();
        assert!(words.starts_with("deputy revoked stolen, but"), "{words}");
        assert!(words.contains("`hopmesh revoke stolen`"), "{words}");
        assert!(words.contains("`hopmesh dismiss 0a1b2c3d`"), "{words}");
        assert_eq!(problem.fields()["cause"], "signer-not-admin");
    }

    #[test]
    fn a_remedy_names_a_waiting_machine_only_if_it_is_the_only_one() {
        let remedy = |machines: &[&str]| {
            let problem = Problem::MachinesWait {
                machines: machines.iter().map(ToString::to_string).collect(),
                cause: VoidCause::InviteUsedUp,
                entry: None,
            };
            problem.describe().remedy
        };

        assert!(remedy(&["a"]).contains("`hopmesh approve a`"));
        assert!(remedy(&["a", "b"]).contains("`hopmesh approve MACHINE`"));
    }
}
